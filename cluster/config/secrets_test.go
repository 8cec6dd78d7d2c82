package config_test

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestSecretsHaveTheWholePassword(t *testing.T) {
	for source, password := range map[string]string{
		`host=db password=x&Kq7Zr2vW`:           `x&Kq7Zr2vW`,
		`host=db password = 'Kq7\'Zr 2vW'`:      `Kq7'Zr 2vW`,
		`host=db sslpassword=Kq7Zr2vW`:          `Kq7Zr2vW`,
		`app:Kq7Zr2vW@/db`:                      `Kq7Zr2vW`,
		`postgres://app:Kq7%23Zr2vW@db/app`:     `Kq7#Zr2vW`,
		`mongodb://app:Kq7Zr2vW@db/app`:         `Kq7Zr2vW`,
		`Server=db;Password=Kq7Zr2vW;Port=1433`: `Kq7Zr2vW`,
	} {
		require.Contains(t, open(t, "", "APP_SQLSETTINGS_DATASOURCE="+source).Secrets(), password)
	}
}

func TestSecretsWithoutAPasswordAreNotSplit(t *testing.T) {
	for _, secret := range []string{"Kq7Zr2vWKq7Zr2vW==", "Kq7keyZr2vW=", "host=db user=app", "two words"} {
		require.Equal(t, []string{secret}, open(t, "", "APP_SQLSETTINGS_DATASOURCE="+secret).Secrets())
	}
}
