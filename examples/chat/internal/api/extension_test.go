package api_test

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/examples/chat/internal/api"
)

// bundle packs files, each a name and its content.
func bundle(t *testing.T, files ...string) []byte {
	t.Helper()
	var b bytes.Buffer
	z := gzip.NewWriter(&b)
	w := tar.NewWriter(z)
	for i := 0; i < len(files); i += 2 {
		require.NoError(t, w.WriteHeader(&tar.Header{Name: files[i], Typeflag: tar.TypeReg, Mode: 0o644, Size: int64(len(files[i+1]))}))
		_, err := w.Write([]byte(files[i+1]))
		require.NoError(t, err)
	}
	require.NoError(t, w.Close())
	require.NoError(t, z.Close())
	return b.Bytes()
}

func TestBadExtensionsAreRefusedWithASentence(t *testing.T) {
	const good = `{"id":"x","version":"1","name":"X","commands":{"hi":"Hello {text}"}`
	require.NoError(t, api.CheckBundle(bundle(t, "./extension.json", good+`}`)))
	require.NoError(t, api.CheckBundle(bundle(t, "extension.json", "\uFEFF"+good+`,"script":"js/x.js"}`, "js/x.js", "")))
	for want, text := range map[string][]byte{
		"no tar archive compressed with gzip": []byte("PK\x03\x04"),
		"it is damaged":                       bundle(t, "extension.json", good+`}`)[:60],
		"no extension.json at its top":        bundle(t, "x/extension.json", good+`}`),
		`unknown field "comands"`:             bundle(t, "extension.json", `{"comands":{}}`),
		`id "../x": use`:                      bundle(t, "extension.json", `{"id":"../x","version":"1","name":"X","commands":{"a":"b"}}`),
		`version "": write`:                   bundle(t, "extension.json", `{"id":"x","name":"X","commands":{"a":"b"}}`),
		"name has 1 to 64":                    bundle(t, "extension.json", `{"id":"x","version":"1","commands":{"a":"b"}}`),
		`command "A b"`:                       bundle(t, "extension.json", `{"id":"x","version":"1","name":"X","commands":{"A b":"b"}}`),
		`"../x.js" is no file`:                bundle(t, "extension.json", good+`,"script":"../x.js"}`),
		`"x.html" is no file`:                 bundle(t, "extension.json", good+`,"style":"x.html"}`, "x.html", ""),
		`"commands" twice`:                    bundle(t, "extension.json", good+`,"Commands":{}}`),
		"it adds nothing":                     bundle(t, "extension.json", `{"id":"x","version":"1","name":"X"}`),
	} {
		require.ErrorContains(t, api.CheckBundle(text), want)
	}
}
