package natsbroker

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// Config configures a Broker. Only Conn is required. The defaults apply when Open creates the
// stream; on an existing stream, a zero field keeps the stream's setting.
type Config struct {
	Conn *nats.Conn // owned by the caller, who closes it after the hubs have stopped

	Stream      string        // letters, digits, dashes and underscores; default NINES
	Replicas    int           // servers that store each message, 1 to 5; default 1; 3 survive one failure
	Memory      bool          // store messages in the servers' memory instead of on disk
	MaxAge      time.Duration // of a message; default 24 h, at least 10 min
	MaxPerTopic int64         // messages kept per topic; default 1,000
	MaxBytes    int64         // of all messages, above which the oldest are discarded; default 1 GiB

	// Domain is the JetStream domain that holds the stream, if that is not the domain of Conn's
	// server, as on a leaf node.
	Domain string
	// APIPrefix is the subject prefix under which Conn's account imports the JetStream API of
	// another account. Set at most one of Domain and APIPrefix.
	APIPrefix string
}

// apiPrefix returns the beginning of the subjects of the JetStream API, with its final dot.
func (c *Config) apiPrefix() string {
	if c.Domain != "" {
		return "$JS." + c.Domain + ".API."
	}
	return strings.TrimSuffix(cmp.Or(c.APIPrefix, jetstream.DefaultAPIPrefix), ".") + "."
}

// duplicateWindow is the window in which the stream recognizes a message ID.
const duplicateWindow = 5 * time.Minute

var (
	streamName    = regexp.MustCompile(`^[A-Za-z0-9_-]{1,64}$`)
	domainName    = regexp.MustCompile(`^[^\s.*>]*$`)
	subjectPrefix = regexp.MustCompile(`^([^\s.*>]+\.)*[^\s.*>]*$`)
)

func (c *Config) validate() error {
	var errs []error
	if c.Conn == nil {
		errs = append(errs, errors.New("Config.Conn is nil: give a connection from nats.Connect"))
	}

	if c.Stream != "" && !streamName.MatchString(c.Stream) {
		errs = append(errs, fmt.Errorf("Config.Stream is %q: give 1 to 64 letters, digits, dashes and underscores", c.Stream))
	}
	if !domainName.MatchString(c.Domain) {
		errs = append(errs, fmt.Errorf("Config.Domain is %q: give a name without dots, spaces or wildcards", c.Domain))
	}
	if !subjectPrefix.MatchString(c.APIPrefix) {
		errs = append(errs, fmt.Errorf("Config.APIPrefix is %q: give a subject without spaces or wildcards", c.APIPrefix))
	}
	if c.Domain != "" && c.APIPrefix != "" {
		errs = append(errs, errors.New("Config has both Domain and APIPrefix: set only one"))
	}

	if c.Replicas < 0 || c.Replicas > 5 {
		errs = append(errs, fmt.Errorf("Config.Replicas is %d: give 1 to 5", c.Replicas))
	}
	if c.MaxAge != 0 && c.MaxAge < 2*duplicateWindow {
		errs = append(errs, fmt.Errorf("MaxAge is %v: give at least %v, the window in which duplicates are detected", c.MaxAge, 2*duplicateWindow))
	}
	for name, n := range map[string]int64{"MaxPerTopic": c.MaxPerTopic, "MaxBytes": c.MaxBytes} {
		if n < 0 {
			errs = append(errs, fmt.Errorf("%s is %d: leave it 0 for the default or give a positive one", name, n))
		}
	}

	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("natsbroker: invalid configuration:\n%w", err)
	}
	return nil
}

// newStream returns the default settings of a stream.
func newStream(name string) jetstream.StreamConfig {
	return jetstream.StreamConfig{
		Name:              name,
		Description:       "topics of wsfanout",
		Storage:           jetstream.FileStorage,
		Replicas:          1,
		Discard:           jetstream.DiscardOld,
		MaxAge:            24 * time.Hour,
		MaxMsgsPerSubject: 1000,
		MaxBytes:          1 << 30,
	}
}

// apply returns s with the fields that c sets and with the duplicate window that hubs rely on.
func (c *Config) apply(s jetstream.StreamConfig) jetstream.StreamConfig {
	s.Replicas = cmp.Or(c.Replicas, s.Replicas)
	s.MaxAge = cmp.Or(c.MaxAge, s.MaxAge)
	s.MaxMsgsPerSubject = cmp.Or(c.MaxPerTopic, s.MaxMsgsPerSubject)
	s.MaxBytes = cmp.Or(c.MaxBytes, s.MaxBytes)
	if c.Memory {
		s.Storage = jetstream.MemoryStorage
	}

	s.Duplicates = max(s.Duplicates, duplicateWindow)
	if s.MaxAge != 0 {
		s.MaxAge = max(s.MaxAge, s.Duplicates) // the server refuses a shorter one
	}
	return s
}
