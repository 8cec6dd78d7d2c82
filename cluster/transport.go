package cluster

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"strconv"

	"github.com/nines-go/nines/cluster/internal/transport"
)

// openTransport opens the node's port and chooses the address to advertise. The caller sets the
// callbacks in tc.
func (n *Node) openTransport(ctx context.Context, tc transport.Config) (_ *transport.Transport, adv advertised, err error) {
	host, port, _ := splitAddr(n.cfg.BindAddr)
	field, value := "BindAddr", n.cfg.BindAddr
	if port < 0 {
		port = cmp.Or(n.cfg.GossipPort, DefaultPort)
		field, value = "GossipPort", strconv.Itoa(port)
	}
	ln, pc, err := transport.Listen(ctx, n.cfg.Network, host, port)
	if err != nil {
		const remedy = "name an address of this host and a port that no other process or Node uses, or port 0 for a free one"
		return nil, adv, &listenError{field, value, remedy, err}
	}
	defer func() {
		if err != nil {
			ln.Close()
			pc.Close()
		}
	}()
	if adv, err = chooseAddress(ctx, &n.cfg, ln.Addr().(*net.TCPAddr)); err != nil {
		return nil, adv, err
	}
	if err := n.secureTransport(ctx, &tc); err != nil {
		return nil, adv, err
	}
	tc.Cluster, tc.Keyring, tc.Network = n.cfg.ClusterName, n.keyring, n.cfg.Network
	tc.Advertise = &net.TCPAddr{IP: adv.IP, Port: adv.Port}
	tc.Logger, tc.Spawn = n.log, n.run.spawn
	t, err := transport.New(tc, ln, pc)
	if err != nil {
		return nil, adv, fmt.Errorf("cluster: %w", err)
	}
	return t, adv, nil
}
