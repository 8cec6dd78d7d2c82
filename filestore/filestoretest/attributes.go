package filestoretest

import (
	"bytes"
	"compress/gzip"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/filestore"
)

// headers checks that HTTP headers, and metadata that is named like them, survive every kind of
// write.
func headers(t *testing.T, s *filestore.Store) {
	ctx := t.Context()
	if !s.Capabilities().Headers {
		_, err := s.WriteFile(ctx, "k", nil, &filestore.PutOptions{Filename: "a.txt"})
		require.ErrorIs(t, err, errors.ErrUnsupported)
		return
	}

	var packed bytes.Buffer
	z := gzip.NewWriter(&packed)
	_, err := z.Write(bytes.Repeat([]byte("text"), 1000))
	require.NoError(t, errors.Join(err, z.Close()))

	for _, opts := range []filestore.PutOptions{
		{
			ContentType:     "text/plain",
			CacheControl:    "max-age=60",
			ContentEncoding: "gzip",
			ContentLanguage: "ja",
			Expires:         "Sun, 31 Jan 2027 00:00:00 GMT",
			Filename:        "報告書 1+1.pdf",
		},
		{Expires: "0", Filename: "a  \"b\";\r\n.txt"},
		{Metadata: map[string]string{
			"expires": "2027-01-31", "content-type": "a", "cache-control": "b", "x-amz-acl": "c",
			"x-amz-storage-class": "d", "x-amz-meta-e": "e", "user_id": "7", "a.b": "two  spaces",
		}},
	} {
		want := opts
		want.Filename = ""
		if opts.Filename != "" {
			want.ContentDisposition = filestore.Disposition(opts.Filename, false)
		}

		check := func(o filestore.Object, err error) {
			t.Helper()
			require.NoError(t, err)
			require.Equal(t, &want, o.Attributes())
			require.Equal(t, opts.Filename, o.Filename())
		}

		check(s.WriteFile(ctx, "k", packed.Bytes(), &opts))
		check(s.Stat(ctx, "k"))
		require.Equal(t, packed.String(), get(t, s, "k"))
		check(s.Copy(ctx, "k", "copy"))
		require.NoError(t, s.Move(ctx, "copy", "moved"))
		if canAppend(t, s) {
			check(s.Append(ctx, "moved", bytes.NewReader(packed.Bytes()), nil))
		}
		check(s.Stat(ctx, "moved"))
		require.NoError(t, s.Delete(ctx, "moved"))
	}
}
