package filestore

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"path"
	"strings"
)

// findExtras counts the objects that only the target has, by merging the two sorted listings. With
// CopyOptions.Delete it also returns their keys, or an error if deleting them is not safe.
func (c *copyJob) findExtras(ctx context.Context) (keys []string, err error) {
	byFingerprint := map[fingerprint][]string{}
	next, stop := iter.Pull2(c.list(ctx))
	defer stop()

	source := Object{}
	more := true
	var kept, listed int64 // objects of the source: those that the target has too, and all so far
	advance := func() (err error) {
		source, err, more = next()
		if more && err == nil {
			listed++
		}
		return ignoreOmitted(err) // The copy reports omitted files.
	}

	for o, err := range c.to.List(ctx, c.opts.Prefix, "") {
		if _, omitted := errors.AsType[*OmittedError](err); omitted && !c.opts.Delete {
			break
		}
		if err != nil {
			return nil, fmt.Errorf("the target cannot be listed: %w", err)
		}

		for more && source.Key < o.Key {
			if err := advance(); err != nil {
				return nil, err
			}
		}
		if source.Key == o.Key {
			kept++
			continue
		}

		c.extra.Add(1)
		if c.opts.Delete {
			keys = append(keys, o.Key)
			byFingerprint[fingerprintOf(o)] = append(byFingerprint[fingerprintOf(o)], o.Key)
		}
	}

	if len(keys) == 0 {
		return nil, nil
	}

	// checkDeletion compares listed with the number of deletions, so the source need not be counted
	// any further than that.
	for more && listed < int64(len(keys)) {
		if err := advance(); err != nil {
			return nil, err
		}
	}

	if err = c.checkSource(ctx, byFingerprint); err == nil && !c.opts.DeleteMost {
		err = readOrigin(ctx, c.from, c.to, c.opts.Prefix).checkDeletion(int64(len(keys)), kept, listed)
	}
	if err != nil {
		return nil, err
	}
	return keys, nil
}

// fingerprint holds the attributes that are equal when two listings show the same file.
type fingerprint struct {
	name           string
	size, modified int64
}

func fingerprintOf(o Object) fingerprint {
	return fingerprint{path.Base(o.Key), o.Size, o.Modified.Unix()}
}

var (
	errEmptySource = errors.New("the source is empty, so Delete would empty the target: " +
		"check the order of the stores, the prefix, and that the source is mounted")
	errOverlap = errors.New("the stores overlap, so Delete would delete files of the source: " +
		"use a target that is neither inside the source nor around it")
)

// checkSource returns an error if the source is empty, or if one of the extras is a file of the
// source under a longer or shorter key.
func (c *copyJob) checkSource(ctx context.Context, extras map[fingerprint][]string) error {
	result := errEmptySource
	apart := map[[2]string]bool{} // prefixes in the source and the target that do not overlap
	for o, err := range c.list(ctx) {
		if err != nil {
			return ignoreOmitted(err) // Omitted files prevent all deletions.
		}
		result = nil

		// If one store is a folder of the other, both list the same file, and one key is the other
		// with that folder before it. A copy can look alike, so checkApart decides by writing an
		// object.
		for _, key := range extras[fingerprintOf(o)] {
			var pair [2]string
			if strings.HasSuffix(o.Key, "/"+key) {
				pair[0] = strings.TrimSuffix(o.Key, key)
			} else if strings.HasSuffix(key, "/"+o.Key) {
				pair[1] = strings.TrimSuffix(key, o.Key)
			}

			if pair == [2]string{} || apart[pair] || c.opts.DryRun {
				continue
			}
			if err := c.checkApart(ctx, pair[0], pair[1]); err != nil {
				return err
			}
			apart[pair] = true
		}
	}
	return result
}

// checkApart returns errOverlap if an object that is written below a prefix of the target appears
// below a prefix of the source.
func (c *copyJob) checkApart(ctx context.Context, fromPrefix, toPrefix string) error {
	name := "overlap-" + newID()
	if _, err := c.to.put(ctx, toPrefix+name, strings.NewReader(""), &PutOptions{}); err != nil {
		return err
	}

	found, err := c.from.Exists(ctx, fromPrefix+name)
	if found {
		err = errOverlap
	}
	return errors.Join(err, ignoreMissing(c.to.Delete(ctx, toPrefix+name)))
}

// deleteObstacles deletes the extras that can be in the way of the source's objects, and returns
// the others. The target may not hold both "a" and "a/b". It may also treat "A" and "a" as one
// file, so that deleting "A" after copying "a" would lose it.
func (c *copyJob) deleteObstacles(ctx context.Context, extras []string) (rest []string, err error) {
	if len(extras) == 0 {
		return nil, nil
	}
	// Both maps are keyed by the folded names of the extras and of their folders. They record
	// whether the source has a file, or a folder, of that name. The keys of isFile also select the
	// names that matter, so that the other keys of the source take no memory.
	isFile := map[string]bool{}
	isFolder := map[string]bool{}
	for _, key := range extras {
		for name := range withParents(foldKey(key)) {
			isFile[name] = false
		}
	}

	for o, err := range c.list(ctx) {
		if err != nil {
			return extras, ignoreOmitted(err) // An incomplete listing allows no deletion.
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

	// An extra is an obstacle if its name is that of a file or folder of the source, or if one of
	// its folders has the name of a file of the source.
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
func (c *copyJob) deleteExtras(ctx context.Context, extras []string) error {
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
func (c *copyJob) deleteExtra(ctx context.Context, key string) error {
	found, err := c.from.Exists(ctx, key)
	if found && !c.from.Capabilities().HidesKeys { // The source may have found another spelling.
		found, err = c.from.isListed(ctx, key)
	}
	if found {
		c.extra.Add(-1)
		return nil
	}

	// A name that the source refuses cannot be one of its objects.
	if err == nil || errors.Is(err, ErrInvalidKey) {
		err = c.to.Delete(ctx, key)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%q, which only the target has, cannot be deleted: %w", key, err)
	}
	return nil
}
