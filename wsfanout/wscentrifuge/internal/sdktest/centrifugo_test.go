package sdktest

// This example serves the clients of an application that issues HMAC tokens for Centrifugo:
//
//	var features wscentrifuge.Config
//	hub, features, err := centrifugoHub(secret, wsfanout.Config{})
//	endpoint := features.Handler(hub)

import (
	"github.com/nines-go/nines/wsfanout"
	"github.com/nines-go/nines/wsfanout/wscentrifuge"
	"github.com/nines-go/nines/wsfanout/wscentrifuge/centrifugojwt"
)

func centrifugoHub(secret []byte, cfg wsfanout.Config) (*wsfanout.Hub, wscentrifuge.Config, error) {
	tokens, err := centrifugojwt.New(centrifugojwt.Config{Secret: secret})
	if err != nil {
		return nil, wscentrifuge.Config{}, err
	}
	if err := tokens.Configure(&cfg); err != nil {
		return nil, wscentrifuge.Config{}, err
	}
	hub, err := wsfanout.New(cfg)
	return hub, tokens.Endpoint(), err
}
