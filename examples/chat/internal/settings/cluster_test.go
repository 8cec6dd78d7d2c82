package settings

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/cluster"
)

func TestMembershipSettingsAreChecked(t *testing.T) {
	faults := func(c ClusterSettings) (names []string) {
		c.validateMembership(func(name, _, _ string) { names = append(names, name) })
		return names
	}
	require.Empty(t, faults(ClusterSettings{Links: LinksSQL, Plaintext: "accept", EnableGossipEncryption: true}))
	for _, c := range []struct {
		name     string
		settings ClusterSettings
	}{
		{"Links", ClusterSettings{Links: "udp"}},
		{"Plaintext", ClusterSettings{Plaintext: "yes", EnableGossipEncryption: true}},
		{"Plaintext", ClusterSettings{Plaintext: "send"}},
		{"TLSCertFile, TLSKeyFile and TLSCAFile", ClusterSettings{TLSOptional: true}},
	} {
		require.Equal(t, []string{"ClusterSettings." + c.name}, faults(c.settings))
	}
}

func TestLinksAndPlaintextReachTheNode(t *testing.T) {
	for links, want := range map[string]*cluster.SQLLinks{"": nil, "tcp": nil, "fallback": {}, "sql": {Only: true}} {
		require.Equal(t, want, ClusterSettings{Links: links}.SQLLinks(nil), links)
	}
	for plaintext, want := range map[string][2]bool{"": {}, "send": {true, false}, "accept": {false, true}} {
		node := ClusterSettings{Enable: true, Plaintext: plaintext}.NodeConfig()
		require.Equal(t, want, [2]bool{node.InsecureSendPlaintext, node.InsecureAcceptPlaintext}, plaintext)
	}
}
