package redisbroker

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"
)

// Config configures a Broker. Only Client is required. Give all nodes the same settings.
type Config struct {
	// Client comes from redis.NewClient, NewFailoverClient or NewClusterClient, and holds the
	// addresses, credentials and TLS settings. The caller closes it after the Broker.
	Client redis.UniversalClient
	// Prefix begins the names of all keys and channels. The databases of a server share its channels,
	// so each application needs its own prefix. The default in database 0 is "nines:", and any other
	// database requires one.
	Prefix string
	// TTL is how long a topic is kept once no hub uses it; default 1 h, at least 5 min.
	TTL time.Duration
	// MaxPerTopic is how many messages a topic retains; default 1,000. Redis holds up to a quarter
	// more, because they are removed in groups.
	MaxPerTopic int
	// WaitReplicas is how many replicas must have a message before it is acknowledged; default 0.
	// While fewer are connected, publishes wait and then fail with wsfanout.ErrUncertain.
	WaitReplicas int
}

const defaultMaxPerTopic = 1000

// duplicateWindow is how long Append recognizes an ID.
const duplicateWindow = 5 * time.Minute

func (c *Config) validate() error {
	var errs []error
	single, _ := c.Client.(*redis.Client)
	if cluster, _ := c.Client.(*redis.ClusterClient); single == nil && cluster == nil {
		errs = append(errs, fmt.Errorf("Config.Client (%T) is nil or unsupported: give a *redis.Client or a *redis.ClusterClient", c.Client))
	}
	if single != nil && single.Options().DB != 0 && c.Prefix == "" {
		errs = append(errs, fmt.Errorf("Config.Prefix is empty, and database %d shares its channels with the "+
			`server's other databases: give a prefix that no other application has, such as "shop:"`, single.Options().DB))
	}
	if strings.ContainsAny(c.Prefix, "{}") {
		errs = append(errs, fmt.Errorf("Config.Prefix is %q: leave out braces, which would choose the hash slot", c.Prefix))
	}
	if c.TTL != 0 && c.TTL < duplicateWindow {
		errs = append(errs, fmt.Errorf("Config.TTL is %v: give at least %v, the window in which duplicates are detected", c.TTL, duplicateWindow))
	}
	for name, n := range map[string]int{"Config.MaxPerTopic": c.MaxPerTopic, "Config.WaitReplicas": c.WaitReplicas} {
		if n < 0 {
			errs = append(errs, fmt.Errorf("%s is %d: leave it 0 for the default or give a positive number", name, n))
		}
	}

	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("redisbroker: invalid configuration:\n%w", err)
	}
	return nil
}

func (c *Config) setDefaults() {
	c.Prefix = cmp.Or(c.Prefix, "nines:")
	c.TTL = cmp.Or(c.TTL, time.Hour)
	c.MaxPerTopic = cmp.Or(c.MaxPerTopic, defaultMaxPerTopic)
}

var escaper = strings.NewReplacer("%", "%25", "}", "%7D")

// key returns the name of a topic's list and channel. The braces put it into the same hash slot as
// the keys of its IDs, which have the ID appended.
func (c *Config) key(topic string) string { return c.Prefix + "{" + escaper.Replace(topic) + "}" }
