package sdktest

// This example serves the clients of an application that issues HMAC tokens for Centrifugo:
//
//	hub, endpoint, err := centrifugoServer(secret)

import (
	"net/http"

	"github.com/nines-go/nines/wsfanout"
	"github.com/nines-go/nines/wsfanout/wscentrifuge/centrifugojwt"
)

func centrifugoServer(secret []byte) (*wsfanout.Hub, http.Handler, error) {
	tokens, err := centrifugojwt.New(centrifugojwt.Config{Secret: secret})
	if err != nil {
		return nil, nil, err
	}
	var cfg wsfanout.Config
	if err := tokens.Configure(&cfg); err != nil {
		return nil, nil, err
	}
	hub, err := wsfanout.New(cfg)
	if err != nil {
		return nil, nil, err
	}
	return hub, tokens.Endpoint().Handler(hub), nil
}
