package dirstore_test

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

// BenchmarkGet compares Get with reading the same file through package os. The context can be
// cancelled, like that of a request.
func BenchmarkGet(b *testing.B) {
	b.Run("reads=8KiB", func(b *testing.B) { benchmarkGet(b, make([]byte, 8<<10)) })
	b.Run("reads=32KiB", func(b *testing.B) { benchmarkGet(b, make([]byte, 32<<10)) })
	b.Run("reads=256KiB", func(b *testing.B) { benchmarkGet(b, make([]byte, 256<<10)) })
}

func benchmarkGet(b *testing.B, buf []byte) {
	for _, size := range []int{64 << 10, 4 << 20, 256 << 20} {
		dir := b.TempDir()
		s := open(b, dir)
		_, err := s.WriteFile(b.Context(), "a/k", make([]byte, size), nil)
		require.NoError(b, err)
		ctx, cancel := context.WithCancel(b.Context())
		defer cancel()
		drain := func(r io.ReadCloser) {
			n, err := io.CopyBuffer(struct{ io.Writer }{io.Discard}, struct{ io.Reader }{r}, buf)
			if err == nil {
				err = r.Close()
			}
			if err != nil || n != int64(size) {
				b.Fatal(n, err)
			}
		}
		b.Run(fmt.Sprintf("os/%dKiB", size>>10), func(b *testing.B) {
			b.SetBytes(int64(size))
			for b.Loop() {
				f, err := os.Open(filepath.Join(dir, "a", "k"))
				if err != nil {
					b.Fatal(err)
				}
				drain(f)
			}
		})
		b.Run(fmt.Sprintf("dirstore/%dKiB", size>>10), func(b *testing.B) {
			b.SetBytes(int64(size))
			for b.Loop() {
				r, _, err := s.Get(ctx, "a/k", nil)
				if err != nil {
					b.Fatal(err)
				}
				drain(r)
			}
		})
	}
}

// BenchmarkPaging lists a whole folder in pages of 100 files.
func BenchmarkPaging(b *testing.B) {
	for _, files := range []int{500, 5000} {
		dir := b.TempDir()
		s := open(b, dir)
		for i := range files {
			require.NoError(b, os.WriteFile(filepath.Join(dir, fmt.Sprint("file-", i)), nil, 0o600))
		}

		b.Run(fmt.Sprint("files=", files), func(b *testing.B) {
			for b.Loop() {
				last := ""
				for listed := 0; listed < files; {
					for o, err := range s.ListAfter(b.Context(), "", "", last) {
						if err != nil {
							b.Fatal(err)
						}
						last = o.Key
						if listed++; listed%100 == 0 {
							break
						}
					}
				}
			}
		})
	}
}
