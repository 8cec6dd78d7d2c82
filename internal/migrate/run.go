package migrate

import (
	"context"
	"errors"
	"slices"

	"github.com/nines-go/nines/internal/dialect"
)

// runFile runs the pending statements of a file, one transaction after another.
func (m *migrator) runFile(ctx context.Context, f *file) error {
	if m.dialect == dialect.SQLite {
		// The file's setting must not decide whether later files, or the program, cascade deletes.
		var before string
		if err := m.conn.QueryRowContext(ctx, `PRAGMA foreign_keys`).Scan(&before); err != nil {
			return err
		}
		defer func() { _ = m.exec(context.WithoutCancel(ctx), `PRAGMA foreign_keys=`+before) }()
	}
	// The statements of a chunk commit together where possible, because a node of an earlier
	// release would repeat the first half of a chunk.
	return m.runGroups(ctx, f, f.statements, func(previous, s *statement) bool {
		return s.Joined ||
			previous.last == s.first && !previous.Outside && !s.Outside && m.dialect != dialect.MySQL
	})
}

// runGroups divides statements into groups that share a transaction and runs them.
func (m *migrator) runGroups(ctx context.Context, f *file, statements []*statement,
	joined func(previous, s *statement) bool) error {
	for len(statements) > 0 {
		n := 1
		for n < len(statements) && joined(statements[n-1], statements[n]) {
			n++
		}
		if err := m.runGroup(ctx, f, statements[:n]); err != nil {
			if _, ok := errors.AsType[*Error](err); !ok {
				err = m.failed(f, statements[0], err)
			}
			return err
		}
		statements = statements[n:]
	}
	return nil
}

func (m *migrator) runGroup(ctx context.Context, f *file, group []*statement) error {
	if f.allDone(group) {
		if err := m.checkEdits(f, group); err != nil {
			return err
		}
		return m.send(ctx, f, group)
	}
	if group[0].Outside {
		return m.runOutside(ctx, f, group[0])
	}
	err := m.locked(ctx, func() error { return m.runInside(ctx, f, group) })
	// PostgreSQL reports a statement that needs a transaction of its own, or none. The attempt has
	// been rolled back.
	implicit := func(s *statement) bool { return !s.Explicit }
	switch {
	case len(group) == 1 && hasState(err, activeTransaction, invalidTermination):
		return m.runOutside(ctx, f, group[0])
	case hasState(err, activeTransaction, invalidTermination, objectInUse, unsafeEnumValue) &&
		slices.ContainsFunc(group[1:], implicit):
		return m.runGroups(ctx, f, group, func(_, s *statement) bool { return s.Explicit })
	case hasState(err, unsafeEnumValue) &&
		slices.ContainsFunc(group[:len(group)-1], (*statement).AddsEnumValue):
		return m.runGroups(ctx, f, group, func(s, _ *statement) bool { return !s.AddsEnumValue() })
	}
	return err
}

// runInside runs and records a group in the current transaction.
func (m *migrator) runInside(ctx context.Context, f *file, group []*statement) error {
	if err := m.refresh(ctx, f, group); err != nil {
		return err
	}
	if m.dialect != dialect.MySQL {
		// Recording comes first because a statement may switch to a role that cannot record.
		if err := m.record(ctx, f, group); err != nil {
			return err
		}
		return m.send(ctx, f, group)
	}
	// The last statement may be DDL, which commits the others even if it fails.
	last := len(group) - 1
	for _, part := range [][]*statement{group[:last], group[last:]} {
		if err := m.send(ctx, f, part); err != nil {
			return err
		}
		if err := m.record(ctx, f, part); err != nil {
			return err
		}
	}
	return nil
}

// send executes the statements that are not done. It repeats session settings that another
// connection has made, since the rest of the file depends on them.
func (m *migrator) send(ctx context.Context, f *file, statements []*statement) error {
	for _, s := range statements {
		if s.Control || f.done(s) && !s.Setting {
			continue
		}
		if err := m.exec(ctx, s.SQL); err != nil {
			return m.failed(f, s, err)
		}
	}
	return nil
}
