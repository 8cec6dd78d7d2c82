package server_test

import (
	"bytes"
	"database/sql"
	"encoding/json"
	"image"
	"image/color"
	"image/jpeg"
	"image/png"
	"io"
	"math/rand/v2"
	"net/http"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/examples/chat/internal/api"
	"github.com/nines-go/nines/examples/chat/internal/server"
)

// put uploads a file and returns its key.
func (p *person) put(name, kind, body string) (code int, key string) {
	p.t.Helper()
	req, err := http.NewRequest("POST", p.url+"/api/v4/files?name="+name, strings.NewReader(body))
	require.NoError(p.t, err)
	req.Header.Set("Content-Type", kind)
	res, err := p.http.Do(req)
	require.NoError(p.t, err)
	defer res.Body.Close()
	var response struct{ Key string }
	require.NoError(p.t, json.NewDecoder(res.Body).Decode(&response))
	return res.StatusCode, response.Key
}

// TestFilesBelongToRooms has somebody try to read what is not his.
func TestFilesBelongToRooms(t *testing.T) {
	t.Parallel()
	s := start(t, config(t.TempDir()), server.Options{})
	ann, ben, eve := signUp(t, s.url, "ann"), signUp(t, s.url, "ben"), signUp(t, s.url, "eve")
	_, key := ann.put("plan.pdf", "application/pdf", "%PDF-1.4 for ben")
	may := func(who *person, code int) {
		t.Helper()
		who.must(code, "GET", "/api/v4/files/"+key, nil, nil)
	}
	may(ann, 200)
	may(ben, 404)
	eve.must(http.StatusBadRequest, "POST", "/api/v4/posts", map[string]any{"room": "lobby", "id": "steal", "file": key}, nil)

	var with room
	ann.must(http.StatusCreated, "POST", "/api/v4/directs", login("ben", ""), &with)
	message := map[string]any{"room": with.ID, "id": "f-1", "file": key}
	ann.must(http.StatusCreated, "POST", "/api/v4/posts", message, nil)
	ann.must(http.StatusOK, "POST", "/api/v4/posts", message, nil)
	may(ann, 200)
	may(ben, 200)
	may(eve, 404)
	eve.must(http.StatusNotFound, "GET", "/api/v4/previews/"+key, nil, nil)
	ann.must(http.StatusBadRequest, "POST", "/api/v4/posts", map[string]any{"room": "lobby", "id": "f-2", "file": key}, nil)
	may(eve, 404)

	// Parts, and nothing that comes again unchanged.
	get := func(header, value string) (*http.Response, string) {
		req, err := http.NewRequest("GET", s.url+"/api/v4/files/"+key, http.NoBody)
		require.NoError(t, err)
		req.Header.Set(header, value)
		res, err := ben.http.Do(req)
		require.NoError(t, err)
		defer res.Body.Close()
		text, err := io.ReadAll(res.Body)
		require.NoError(t, err)
		return res, string(text)
	}
	res, text := get("Range", "bytes=9-")
	require.Equal(t, http.StatusPartialContent, res.StatusCode)
	require.Equal(t, "for ben", text)
	require.Equal(t, "application/pdf", res.Header.Get("Content-Type"))
	require.Contains(t, res.Header.Get("Content-Disposition"), "attachment")
	res, _ = get("If-None-Match", res.Header.Get("Etag"))
	require.Equal(t, http.StatusNotModified, res.StatusCode)
	res, _ = get("Range", "bytes=999-")
	require.Equal(t, http.StatusRequestedRangeNotSatisfiable, res.StatusCode)
}

// photo is a picture with a red left half, held as EXIF says.
func photo(t *testing.T, w, h, turn int) string {
	img := image.NewRGBA(image.Rect(0, 0, w, h))
	for y := range h {
		for x := range w {
			c := color.RGBA{B: 200, A: 255}
			if x < w/2 {
				c = color.RGBA{R: 200, A: 255}
			}
			img.SetRGBA(x, y, c)
		}
	}
	var b bytes.Buffer
	require.NoError(t, jpeg.Encode(&b, img, nil))
	exif := "\xff\xe1\x00\x22Exif\x00\x00MM\x00\x2a\x00\x00\x00\x08\x00\x01\x01\x12\x00\x03\x00\x00\x00\x01\x00" + string(rune(turn)) + "\x00\x00\x00\x00\x00\x00"
	return b.String()[:2] + exif + b.String()[2:]
}

func TestPreviews(t *testing.T) {
	t.Parallel()
	s := start(t, config(t.TempDir()), server.Options{})
	ann := signUp(t, s.url, "ann")
	load := func(key string) (image.Image, string) {
		res, text, err := ann.do("GET", "/api/v4/previews/"+key, nil)
		require.NoError(t, err)
		require.Equal(t, 200, res.StatusCode, "%s", text)
		require.Contains(t, res.Header.Get("Content-Disposition"), "inline")
		img, format, err := image.Decode(bytes.NewReader(text))
		require.NoError(t, err)
		require.Equal(t, "image/"+format, res.Header.Get("Content-Type"))
		return img, format
	}
	// A photo taken with the camera turned to the right: its left is shown on top.
	code, key := ann.put("IMG_1.jpg", "text/html", photo(t, 1000, 500, 6))
	require.Equal(t, 201, code)
	require.Regexp(t, `\.500x1000/IMG_1\.jpg$`, key)
	for range 2 { // made, and kept
		img, _ := load(key)
		require.Equal(t, image.Pt(320, 640), img.Bounds().Size())
		r, _, b, _ := img.At(160, 20).RGBA()
		require.Greater(t, r, b)
		r, _, b, _ = img.At(160, 620).RGBA()
		require.Greater(t, b, r)
	}
	glass := image.NewNRGBA(image.Rect(0, 0, 30, 20))
	var b bytes.Buffer
	require.NoError(t, png.Encode(&b, glass))
	_, key = ann.put("glass.png", "image/png", b.String())
	img, format := load(key)
	require.Equal(t, "png", format)
	require.Equal(t, image.Pt(30, 20), img.Bounds().Size(), "small ones stay as they are")

	// What cannot be made smaller has none: text, too many pixels, half a picture.
	huge := b.Bytes()
	copy(huge[16:], []byte{0, 0, 0x75, 0x30, 0, 0, 0x75, 0x30}) // 30,000 x 30,000
	for _, body := range []string{"text", string(huge), ""} {
		_, key = ann.put("x.png", "image/png", body)
		require.Regexp(t, regexp.MustCompile(`[0-9a-f]/x\.png$`), key)
		ann.must(http.StatusNotFound, "GET", "/api/v4/previews/"+key, nil, nil)
	}
	_, key = ann.put("half.jpg", "image/jpeg", photo(t, 600, 600, 1)[:2000])
	ann.must(http.StatusNotFound, "GET", "/api/v4/previews/"+key, nil, nil)
}

// TestPicturesAreRead gives what looks like a picture and is damaged anywhere.
func TestPicturesAreRead(t *testing.T) {
	for turn := range 9 {
		good := []byte(photo(t, 40, 20, turn))
		_, _, err := api.Preview(good)
		require.NoError(t, err, turn)
		for range 100 {
			bad := bytes.Clone(good)
			for range 1 + rand.IntN(4) {
				bad[rand.IntN(60)] = byte(rand.IntN(256))
			}
			_, _, _ = api.Preview(bad[:rand.IntN(len(bad))]) // must return
		}
	}
}

// TestUploadsWithoutMessageAreRemoved has one that is a day old, and one whose message was deleted.
func TestUploadsWithoutMessageAreRemoved(t *testing.T) {
	t.Parallel()
	cfg := config(t.TempDir())
	cfg.DataRetentionSettings.EnableMessageDeletion, cfg.DataRetentionSettings.MessageRetentionDays = true, 30
	s := start(t, cfg, server.Options{Demo: true})
	ann := signUp(t, s.url, "ann")
	keys := map[string]string{}
	for _, name := range []string{"kept", "old", "new", "deleted"} {
		_, keys[name] = ann.put(name, "image/jpeg", photo(t, 20, 20, 1))
		ann.must(http.StatusOK, "GET", "/api/v4/previews/"+keys[name], nil, nil)
	}
	for _, name := range []string{"kept", "deleted"} {
		ann.must(http.StatusCreated, "POST", "/api/v4/posts", map[string]any{"room": "lobby", "id": name, "file": keys[name]}, nil)
	}
	db, err := sql.Open("sqlite", cfg.SqlSettings.DataSource)
	require.NoError(t, err)
	defer db.Close()
	_, err = db.Exec(`UPDATE chat_files SET created_at=? WHERE name<>?`, time.Now().AddDate(0, 0, -31).UnixMilli(), keys["new"])
	require.NoError(t, err)
	_, err = db.Exec(`UPDATE chat_messages SET created_at=? WHERE id='deleted'`, time.Now().AddDate(0, 0, -31).UnixMilli())
	require.NoError(t, err)

	ann.must(http.StatusOK, "POST", "/admin/ha/action", map[string]string{"card": "jobs", "action": "run schedule now", "arg": "retention"}, nil)
	files := func() int {
		found, err := filepath.Glob(filepath.Join(cfg.FileSettings.Directory, "*", "*", "*", "*"))
		require.NoError(t, err)
		n := 0
		for _, f := range found {
			if strings.Contains(f, "/uploads/") || strings.Contains(f, "/previews/") {
				n++
			}
		}
		return n
	}
	require.Eventually(t, func() bool { return files() == 4 }, long, poll)
	for name, code := range map[string]int{"kept": 200, "new": 200, "old": 404, "deleted": 404} {
		ann.must(code, "GET", "/api/v4/files/"+keys[name], nil, nil)
	}
}
