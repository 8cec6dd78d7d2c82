package ha

import (
	"context"
	"slices"

	"github.com/nines-go/nines/cluster"
	"github.com/nines-go/nines/filestore"
	"github.com/nines-go/nines/filestore/sqlstore"
)

// Files returns the file store that all nodes share. If store is nil, the first call keeps files in
// the database, and later calls return the same store. Pass a store to use a bucket, a shared
// directory or your own [sqlstore.Config] instead.
//
// The nodes test that they read each other's files, and a node that does not is unready; see
// [filestore.Proof]. A store that you pass uses two of the node's tags.
func (a *App) Files(ctx context.Context, store *filestore.Store) (*filestore.Store, error) {
	var cfg *filestore.ProofConfig
	if store != nil {
		cfg = &filestore.ProofConfig{Store: store, Cluster: a.node}
	}
	return part(a, "Files", cfg, func(c filestore.ProofConfig) (_ *filestore.Store, err error) {
		if c.Logger = a.log; store == nil {
			c.Cluster = fileMembers{a.node}
			c.Store, err = sqlstore.Open(ctx, sqlstore.Config{DB: a.db, Logger: a.log})
			if err != nil {
				return nil, err
			}
		}
		proof, err := filestore.NewProof(c)
		if err == nil {
			a.parts, a.borrowed = append(a.parts, proof), store
		}
		return c.Store, err
	})
}

// fileMembers is the cluster as the default store sees it. It has only the members that were passed
// a store. The others share the database, whose faults must not look like different stores.
type fileMembers struct{ *cluster.Node }

func (m fileMembers) Alive() []string {
	return slices.DeleteFunc(m.Node.Alive(), func(id string) bool {
		return id != m.ID() && m.Tag(id, "filestore.id") == ""
	})
}

// SetTag leaves all tags to the program. A member with another store still probes this one.
func (fileMembers) SetTag(_, _ string) error { return nil }

// StoreIDMayChange tells the proof to leave the nodes ready if the table is emptied or restored.
func (fileMembers) StoreIDMayChange() {}
