package dirstore_test

import (
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// BenchmarkPut takes turns with a plain durable write, and reports the ratios of the medians.
func BenchmarkPut(b *testing.B) {
	for _, size := range []int{64 << 10, 4 << 20, 256 << 20} {
		b.Run(fmt.Sprintf("%dKiB", size>>10), func(b *testing.B) {
			dir, s, content := b.TempDir(), open(b, b.TempDir()), make([]byte, size)
			rand.Read(content)
			steps := []func() error{
				func() error { _, err := s.WriteFile(b.Context(), "a/b/k", content, nil); return err },
				func() error { return plainPut(dir, content) },
				func() error { _, err := sha256.New().Write(content); return err },
			}
			times := make([][]float64, len(steps))
			for b.Loop() {
				for i, step := range steps {
					for range min(10, 256<<20/size) { // Work left in the background delays the same side.
						began := time.Now()
						require.NoError(b, step())
						times[i] = append(times[i], time.Since(began).Seconds()*1e3)
					}
				}
			}
			median := func(i int) float64 { slices.Sort(times[i]); return times[i][len(times[i])/2] }
			b.ReportMetric(median(0)*1e6, "ns/op")
			b.ReportMetric(median(0)/median(1), "x-plain")
			b.ReportMetric(median(0)/(median(1)+median(2)), "x-hashed")
			b.ReportMetric(median(2), "ms-sha256")
		})
	}
}

func plainPut(dir string, content []byte) error {
	f, err := os.CreateTemp(dir, "")
	if err != nil {
		return err
	}
	_, err = f.Write(content)
	folder, openErr := os.Open(dir)
	return errors.Join(err, openErr, f.Sync(), f.Close(), os.Rename(f.Name(), dir+"/k"), folder.Sync(), folder.Close())
}
