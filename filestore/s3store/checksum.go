package s3store

import (
	"crypto/md5"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"encoding/hex"
	"hash/crc32"
	"net/http"
)

// bodyChecksums holds the checksums that let the server detect a damaged request body.
type bodyChecksums struct {
	md5, sha256 string
	header      http.Header
}

// computeChecksum computes one checksum of b. sum is its SHA-256, or nil if that is not known yet.
func computeChecksum(algorithm string, b, sum []byte) (p bodyChecksums) {
	switch algorithm {
	case "sha256":
		if sum == nil {
			sum = new(sha256.Sum256(b))[:]
		}
		p.sha256 = hex.EncodeToString(sum)
	case "crc32c":
		crc := binary.BigEndian.AppendUint32(nil, crc32.Checksum(b, crc32.MakeTable(crc32.Castagnoli)))
		p.header = http.Header{"X-Amz-Checksum-Crc32c": {base64.StdEncoding.EncodeToString(crc)}}
	case "md5":
		sum := md5.Sum(b)
		p.md5 = base64.StdEncoding.EncodeToString(sum[:])
	}
	return p
}

// withChecksums calls send with the checksums of b. A bucket with Object Lock also demands
// Content-MD5. That is slow to compute, so it is added only once the server has refused a request
// without it.
func (d *driver) withChecksums(b, sum []byte, send func(bodyChecksums) error) error {
	p := computeChecksum(d.cfg.Checksum, b, sum)
	if p.md5 != "" {
		return send(p)
	}

	if !d.needsMD5.Load() && d.server().checksum != "md5" {
		if err := send(p); errorCode(err) != "InvalidRequest" && errorCode(err) != "MissingContentMD5" {
			return err
		}
	}

	p.md5 = computeChecksum("md5", b, nil).md5
	err := send(p)
	if err == nil {
		d.needsMD5.Store(true)
	}
	return err
}
