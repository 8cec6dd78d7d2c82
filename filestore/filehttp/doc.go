// Package filehttp serves the objects of a filestore.Store to browsers.
//
//	mux.HandleFunc("GET /files/{key...}", func(w http.ResponseWriter, r *http.Request) {
//		// Check here that the user may read the file.
//		filehttp.Serve(w, r, store, r.PathValue("key"), &filehttp.Options{Inline: true})
//	})
//
// Responses support ranges and conditional requests. They carry the stored content type, the name
// given in filestore.PutOptions.Filename, and an ETag that is the same on every node.
//
// # Safe headers
//
// Objects are treated as untrusted uploads. Responses forbid type sniffing and have a
// Content-Security-Policy that allows no scripts. A file is sent as an attachment unless
// Options.Inline is set and it is a raster image, audio, video, PDF or plain text. If such a file
// has no stored type, it is inferred from the extension or, with Inline, from the first bytes.
// JavaScript and other files without a valid type are sent as application/octet-stream.
//
// # Signed links
//
// S3 signs its own links. A Signer provides the same for a directory:
//
//	signer, err := filehttp.NewSigner(filehttp.SignerConfig{
//		BaseURL: "https://example.com/links/",
//		Keys:    [][]byte{secret},
//	})
//	store, err := dirstore.Open(ctx, dirstore.Config{Dir: dir, Signer: signer})
//	mux.Handle("/links/", signer.Handler(store))
//
//	link, err := store.SignedURL(ctx, "reports/q3.pdf", &filestore.SignOptions{TTL: time.Hour})
//
// Anyone who has a link can use it, any number of times and on any node, until it expires.
package filehttp
