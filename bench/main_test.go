package main

import (
	"errors"
	"flag"
	"os"
	"strings"
	"testing"

	"github.com/nines-go/nines/internal/lab"
)

func TestMain(m *testing.M) {
	products["panics"] = func(*bench) ([]row, error) { panic("on purpose") }
	products["half"] = func(*bench) ([]row, error) { return []row{{Name: "first"}}, errors.New("no second") }
	products["serverless"] = func(*bench) ([]row, error) {
		lab.Need(&labTB{}, "MySQL", errors.New("no mysqld"))
		return nil, nil
	}
	if len(os.Args) > 1 && os.Args[1] == childArg {
		_ = flag.CommandLine.Parse(nil) // package lab reads -short
		os.Exit(runChild(os.Args[2:]))
	}
	m.Run()
}

func TestUnknownNamesAreErrors(t *testing.T) {
	for _, only := range []string{"nothing", "link,nothing"} {
		if err := run(true, only, ""); err == nil || !strings.Contains(err.Error(), "unknown") {
			t.Errorf("-only %s: %v", only, err)
		}
	}
}

func TestFailureLosesNoOtherRows(t *testing.T) {
	if err := run(true, "panics,half", ""); err == nil || !strings.Contains(err.Error(), "panics: ") || !strings.Contains(err.Error(), "half: no second") {
		t.Error(err)
	}
	if rows, err := runProduct(productJob{Name: "half"}); len(rows) != 1 || err == nil {
		t.Error(rows, err)
	}
}

func TestMissingServerIsNamed(t *testing.T) {
	t.Setenv("LAB_SKIPPED", os.DevNull)
	for _, ci := range []string{"", "true"} {
		t.Setenv("CI", ci)
		if _, err := runProduct(productJob{Name: "serverless"}); err == nil || !strings.HasPrefix(err.Error(), "MySQL is ") {
			t.Errorf("CI=%s: %v", ci, err)
		}
	}
}

func TestVerdicts(t *testing.T) {
	if r := (row{Ours: 9}).atLeast(0.8, 10, "limit"); r.Ratio != 0.9 || !*r.Met || r.Goal != "≥ 0.8 × limit" {
		t.Errorf("%+v", r)
	}
	if r := (row{Ours: 11}).atMost(1, 10, "nats"); *r.Met {
		t.Errorf("%+v", r)
	}
	if m := median([]float64{3, 1, 2}); m != 2 {
		t.Error(m)
	}
}
