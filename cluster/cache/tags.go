package cache

const defaultMaxTags = 100_000

// A tagIndex lists the keys of each tag. It may list keys that are no longer cached, because the
// application's cache does not report its own evictions. The zero value is empty.
type tagIndex struct {
	keys  map[string]map[string]struct{}
	pairs int
}

func (x *tagIndex) add(key string, tags []string) {
	for _, tag := range tags {
		if x.keys == nil {
			x.keys = map[string]map[string]struct{}{}
		}
		if x.keys[tag] == nil {
			x.keys[tag] = map[string]struct{}{}
		}
		if _, listed := x.keys[tag][key]; !listed {
			x.keys[tag][key] = struct{}{}
			x.pairs++
		}
	}
}

// remove forgets a tag and returns its keys.
func (x *tagIndex) remove(tag string) map[string]struct{} {
	keys := x.keys[tag]
	delete(x.keys, tag)
	x.pairs -= len(keys)
	return keys
}

func (x *tagIndex) anyTag() string {
	for tag := range x.keys {
		return tag
	}
	return ""
}
