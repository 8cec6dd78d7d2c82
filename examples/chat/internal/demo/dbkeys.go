package demo

import (
	"context"
	"errors"
	"fmt"
)

// key applies a keyboard command to server i, counted from 1, and describes its new state.
func (p *databases) key(ctx context.Context, verb string, i int) (string, error) {
	if i < 1 || i > len(p.servers) {
		return "", fmt.Errorf("there is no database db%d: give db1 to db%d", i, len(p.servers))
	}

	ctx, cancel := context.WithTimeout(ctx, databasesTimeout)
	defer cancel()
	d := p.servers[i-1]
	var err error
	switch verb {
	case "k":
		if !d.runs() {
			return "", fmt.Errorf("%s is not running", d.name)
		}
		d.kill()
		err = p.configurePrimary(ctx)
	case "r":
		err = p.restart(ctx, i-1)
	case "z":
		err = p.pauseReplay(ctx, i-1)
	case "m":
		err = p.promote(ctx, i-1)
	default:
		return "", fmt.Errorf("%s is for nodes: k z r m are for databases", verb)
	}
	return fmt.Sprintf("%s is %s", d.name, p.state(i-1)), err
}

// state describes the state of server i.
func (p *databases) state(i int) string {
	d := p.servers[i]
	switch {
	case !d.runs():
		return "killed"
	case i == p.primary:
		return "the master"
	case d.replayPaused:
		return "a replica that falls behind"
	}
	return "a replica"
}

// restart restarts a killed server. The master keeps its data, and a replica becomes a fresh copy
// of the master.
func (p *databases) restart(ctx context.Context, i int) error {
	d := p.servers[i]
	switch {
	case d.runs():
		return fmt.Errorf("%s is running already", d.name)
	case i == p.primary:
		return errors.Join(p.system.startPrimary(ctx, d), p.configurePrimary(ctx))
	case !p.servers[p.primary].runs():
		return fmt.Errorf("%s has nobody to follow: start %s first, or promote a replica with m", d.name, p.servers[p.primary].name)
	}

	if err := p.join(ctx, i); err != nil {
		return err
	}
	return p.configurePrimary(ctx)
}

// pauseReplay toggles whether replica i applies the writes that it receives.
func (p *databases) pauseReplay(ctx context.Context, i int) error {
	d := p.servers[i]
	if i == p.primary || !d.runs() {
		return fmt.Errorf("%s is no replica that runs: only those fall behind", d.name)
	}
	if err := p.system.pauseReplay(ctx, d, !d.replayPaused); err != nil {
		return err
	}
	d.replayPaused = !d.replayPaused
	return nil
}

// promote makes replica i the master. A running master first sends its remaining writes and stops,
// so two servers never accept writes at once.
func (p *databases) promote(ctx context.Context, i int) error {
	d := p.servers[i]
	if i == p.primary || !d.runs() {
		return fmt.Errorf("%s is no replica that runs: only those can be promoted", d.name)
	}

	if old := p.servers[p.primary]; old.runs() {
		if err := p.system.stopGently(ctx, old); err != nil {
			return err
		}
	}
	if err := p.system.promote(ctx, d, p.others(d)); err != nil {
		return err
	}
	p.primary = i
	d.replayPaused = false

	for _, other := range p.others(d) {
		if err := p.system.follow(ctx, other, d); err != nil {
			return err
		}
	}
	return p.configurePrimary(ctx)
}

// primaryGone reports whether there is no master.
func (p *databases) primaryGone() bool { return !p.servers[p.primary].runs() }
