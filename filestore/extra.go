package filestore

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"path"
)

// findExtras counts the objects that only the target has, by merging the two sorted listings. With
// CopyOptions.Delete it also returns their keys.
func (c *copying) findExtras(ctx context.Context) (keys []string, err error) {
	next, stop := iter.Pull2(c.list(ctx))
	defer stop()
	source, more := Object{}, true
	for o, err := range c.to.List(ctx, c.opts.Prefix, "") {
		if _, omitted := errors.AsType[*OmittedError](err); omitted && !c.opts.Delete {
			break
		}
		if err != nil {
			return nil, fmt.Errorf("the target cannot be listed: %w", err)
		}
		for more && source.Key < o.Key {
			source, err, more = next()
			if err := (omissions{}).merge(err); err != nil { // The copy reports omitted files.
				return nil, err
			}
		}
		if source.Key != o.Key {
			if c.extra.Add(1); c.opts.Delete {
				keys = append(keys, o.Key)
			}
		}
	}
	if len(keys) > 0 && c.from.isEmpty(ctx) {
		return nil, errors.New("the source is empty, so Delete would empty the target: " +
			"check the order of the stores, and that the source is mounted")
	}
	return keys, nil
}

func (s *Store) isEmpty(ctx context.Context) bool {
	for range s.List(ctx, "", "") {
		return false
	}
	return true
}

// deleteObstacles deletes the extras that can be in the way of the source's objects, and returns
// the others. The target may not hold both "a" and "a/b". It may also treat "A" and "a" as one
// file, so that deleting "A" after copying "a" would lose it.
func (c *copying) deleteObstacles(ctx context.Context, extras []string) (rest []string, err error) {
	if len(extras) == 0 {
		return nil, nil
	}
	// Both maps have the folded names of the extras and their folders. They tell whether the
	// source has a file, or a folder, of that name.
	isFile, isFolder := map[string]bool{}, map[string]bool{}
	for _, key := range extras {
		for name := range withParents(foldKey(key)) {
			isFile[name] = false
		}
	}
	for o, err := range c.list(ctx) {
		if err != nil {
			return extras, omissions{}.merge(err) // An incomplete listing allows no deletion.
		}
		folded := foldKey(o.Key)
		for name := range withParents(folded) {
			if _, wanted := isFile[name]; wanted && name == folded {
				isFile[name] = true
			} else if wanted {
				isFolder[name] = true
			}
		}
	}
	for _, key := range extras {
		obstacle := isFolder[foldKey(key)]
		for name := range withParents(foldKey(key)) {
			obstacle = obstacle || isFile[name]
		}
		if !obstacle {
			rest = append(rest, key)
		} else if err := c.deleteExtra(ctx, key); err != nil {
			return nil, err
		}
	}
	return rest, nil
}

// withParents yields key and then each folder above it.
func withParents(key string) iter.Seq[string] {
	return func(yield func(string) bool) {
		for name := key; name != "." && name != "/" && yield(name); {
			name = path.Dir(name)
		}
	}
}

// deleteExtras runs after the copy. An extra may be the only good copy of a file that was renamed
// and has failed, so nothing is deleted after a failure.
func (c *copying) deleteExtras(ctx context.Context, extras []string) error {
	if len(extras) > 0 && c.failed.Load() > 0 {
		return fmt.Errorf("%d objects that only the target has are kept until no object fails",
			len(extras))
	}
	for _, key := range extras {
		if err := c.deleteExtra(ctx, key); err != nil {
			return err
		}
	}
	return nil
}

// deleteExtra deletes an object of the target, unless the source has it after all: it may be new,
// or missing from listings.
func (c *copying) deleteExtra(ctx context.Context, key string) error {
	found, err := c.from.Exists(ctx, key)
	if found && !c.from.Capabilities().HidesKeys { // The source may have found another spelling.
		found, err = c.from.isListed(ctx, key)
	}
	if found {
		c.extra.Add(-1)
		return nil
	}
	if err == nil || errors.Is(err, ErrInvalidKey) {
		err = c.to.Delete(ctx, key)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%q, which only the target has, cannot be deleted: %w", key, err)
	}
	return nil
}
