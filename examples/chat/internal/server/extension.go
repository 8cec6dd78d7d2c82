package server

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/nines-go/nines/cluster/console"
	"github.com/nines-go/nines/examples/chat/internal/api"
	"github.com/nines-go/nines/examples/chat/internal/settings"
	"github.com/nines-go/nines/filestore/mirror"
)

func (s *Server) openExtensions() (err error) {
	// The file store has all extensions. This folder is a copy that lasts as long as the process.
	if s.extensionDir, err = os.MkdirTemp("", "nines-chat-extensions-"); err != nil {
		return fmt.Errorf("there is no place for a temporary folder (%v): set TMPDIR to one that this process may write", settings.Cause(err))
	}

	s.extensions, err = mirror.New(mirror.Config{
		Store:     s.files,
		Cluster:   s.node,
		Dir:       s.extensionDir,
		MaxBundle: api.MaxBundle,
		MaxSize:   api.MaxUnpacked,
		MaxFiles:  api.MaxEntries,
		Logger:    s.log,
	})
	return err
}

// extensionFigures are shown on the console.
type extensionFigures struct {
	Extensions []api.Installed
	Failed     int // extensions that this server should have and lacks
}

func (s *Server) extensionCard() console.Card {
	const prompt = "its ID"
	setEnabled := func(on bool) func(context.Context, string) error {
		return func(ctx context.Context, id string) error {
			return notInstalled(s.extensions.SetEnabled(ctx, id, on), id)
		}
	}

	return console.Of("extensions", func() extensionFigures {
		f := extensionFigures{Extensions: []api.Installed{}, Failed: s.extensions.Stats().Failed}
		for _, e := range s.extensions.List() {
			f.Extensions = append(f.Extensions, api.Installed{ID: e.ID, Version: e.Version, Enabled: e.Enabled})
		}
		return f
	}, s.extensions.Check,
		console.Action{Name: "enable", Ask: prompt, Run: setEnabled(true)},
		console.Action{Name: "disable", Ask: prompt, Run: setEnabled(false)},
		console.Action{Name: "remove", Ask: prompt, Run: func(ctx context.Context, id string) error { return notInstalled(s.extensions.Remove(ctx, id), id) }})
}

// notInstalled replaces fs.ErrNotExist with an error that explains it to an operator.
func notInstalled(err error, id string) error {
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("no extension %q is installed: `chat extension list` shows those that are", id)
	}
	return err
}
