package settings

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"strconv"

	"github.com/nines-go/nines/cluster/config"
	"github.com/nines-go/nines/cluster/console"
	"github.com/nines-go/nines/examples/chat/internal/logfile"
)

// LogSettings configures the log on stderr and in a file.
type LogSettings struct {
	EnableConsole bool   // true
	ConsoleLevel  string `nines:"live"` // DEBUG, INFO, WARN or ERROR
	ConsoleJson   bool   // true

	EnableFile     bool   `nines:"lenient"`
	FileLevel      string `nines:"live,lenient"` // like ConsoleLevel
	FileJson       bool   `nines:"lenient"`      // true
	FileLocation   string `nines:"lenient"`      // a directory; empty is "logs"
	FileMaxSizeMB  int    // size at which the file is rotated; 0 is 100
	FileMaxBackups int    // rotated files that are kept; 0 is 20
}

// Level returns ConsoleLevel, which must be valid.
func (c LogSettings) Level() slog.Level {
	l, _ := level(c.ConsoleLevel)
	return l
}

// CheckFileLevel returns an error if the file is on and FileLevel is not a level, in which case INFO
// applies. Validate does not call it, because earlier releases ignored the setting.
func (c LogSettings) CheckFileLevel() error {
	if _, err := level(c.FileLevel); err == nil || !c.EnableFile {
		return nil
	}
	return fmt.Errorf("LogSettings.FileLevel %q is not a level: use DEBUG, INFO, WARN or ERROR", c.FileLevel)
}

func (c LogSettings) validateFile(bad reportFunc) {
	if !c.EnableFile {
		return
	}
	if n := c.FileMaxSizeMB; n < 0 || n > 1<<20 {
		bad("LogSettings.FileMaxSizeMB", quote(strconv.Itoa(n))+" is out of range", "use 1 to 1048576, or 0 for 100")
	}
	if n := c.FileMaxBackups; n < 0 {
		bad("LogSettings.FileMaxBackups", quote(strconv.Itoa(n))+" is negative", "use 0 for 20")
	}
}

var unsafeInFileName = regexp.MustCompile(`[^\pL\pN._-]`)

// logFile names the file after the server, so that servers can share the directory.
func (c *Config) logFile() logfile.Config {
	host, _ := os.Hostname()
	name := unsafeInFileName.ReplaceAllString(cmp.Or(c.ClusterSettings.NodeName, host), "_")
	l := c.LogSettings
	return logfile.Config{
		Path:       filepath.Join(cmp.Or(l.FileLocation, "logs"), "chat-"+name+".log"),
		MaxSizeMB:  cmp.Or(l.FileMaxSizeMB, 100),
		MaxBackups: cmp.Or(l.FileMaxBackups, 20),
		Notice: func(dropped int64) []byte {
			var record bytes.Buffer
			slog.New(newHandler(&record, l.FileJson, nil)).Warn("log records were dropped", "total", dropped)
			return record.Bytes()
		},
	}
}

// Logs holds the destinations of a server's log.
type Logs struct {
	Logger  *slog.Logger  // writes to all of them
	Console *console.Logs // stderr, and the records that the console shows
	File    *logfile.File // nil without EnableFile

	toFile slog.Handler
}

// Close flushes and closes the file. If a failure has ended the server, it becomes the file's last
// record. Printing it on stderr is left to the caller.
func (l Logs) Close(failure error) {
	if l.File == nil {
		return
	}
	if failure != nil {
		slog.New(l.toFile).Error("server failed", "error", failure)
	}
	l.File.Close()
}

// newLogs creates the destinations that the current configuration describes. If log is not nil, it
// replaces stderr.
func newLogs(current func() *config.Store[Config], log *slog.Logger) (logs Logs) {
	cfg := current().Get()
	c := cfg.LogSettings

	var stderr slog.Handler
	if log != nil {
		stderr = log.Handler()
	} else if c.EnableConsole {
		stderr = newHandler(os.Stderr, c.ConsoleJson, slog.LevelDebug) // console.Logs filters by level
	}
	logs.Console = console.NewLogs(stderr, &console.LogsOptions{
		Secrets: func() []string { return Secrets(current()) },
	})
	logs.Console.SetLevel(c.Level(), 0)
	logs.Logger = slog.New(logs.Console)

	if c.EnableFile {
		logs.File = logfile.Open(cfg.logFile())
		logs.toFile = newHandler(logs.File, c.FileJson, fileLevel{current, logs.Console})
		logs.Logger = slog.New(slog.NewMultiHandler(logs.Console, logs.toFile))
	}
	return logs
}

func newHandler(w io.Writer, json bool, level slog.Leveler) slog.Handler {
	if json {
		return slog.NewJSONHandler(w, &slog.HandlerOptions{Level: level})
	}
	return slog.NewTextHandler(w, &slog.HandlerOptions{Level: level})
}

// fileLevel is the current FileLevel. When an operator asks the console for more detail than
// ConsoleLevel gives, the file gets that detail too.
type fileLevel struct {
	current func() *config.Store[Config]
	console slog.Leveler
}

func (f fileLevel) Level() slog.Level {
	c := f.current().Get().LogSettings
	file, _ := level(c.FileLevel)
	if chosen := f.console.Level(); chosen < c.Level() {
		return min(file, chosen)
	}
	return file
}
