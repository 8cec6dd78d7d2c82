package dialect

import (
	"errors"
	"reflect"
)

// Code returns the number that a server of MySQL's family or SQLite has given an error; ok is false when it has none, as on PostgreSQL. The drivers
// tell it by a method or by a field of their own types, and importing them is the user's choice.
func (d Dialect) Code(err error) (code int, ok bool) {
	switch d {
	case MySQL:
		return field(err, "Number")
	case SQLite:
		var coded interface{ Code() int }
		if errors.As(err, &coded) {
			return coded.Code(), true
		}
		return field(err, "Code")
	}
	return 0, false
}

// HasCode reports whether Code finds the given number in err.
func (d Dialect) HasCode(err error, code int) bool {
	n, ok := d.Code(err)
	return ok && n == code
}

// Busy reports whether SQLite has refused a statement because another one holds a lock (SQLITE_BUSY, SQLITE_LOCKED). It does so at once, whatever
// busy_timeout says, where waiting could be a deadlock: when several connections make the journal of a new file.
func (d Dialect) Busy(err error) bool {
	code, ok := d.Code(err)
	return d == SQLite && ok && (code&0xff == 5 || code&0xff == 6)
}

// field reads an integer field of the first error in the tree that is a struct with such a field.
func field(err error, name string) (int, bool) {
	for ; err != nil; err = errors.Unwrap(err) {
		if joined, ok := err.(interface{ Unwrap() []error }); ok {
			for _, err := range joined.Unwrap() {
				if n, ok := field(err, name); ok {
					return n, true
				}
			}
		}
		v := reflect.ValueOf(err)
		if v.Kind() == reflect.Pointer {
			v = v.Elem()
		}
		if v.Kind() != reflect.Struct {
			continue
		}
		if f := v.FieldByName(name); f.IsValid() {
			switch {
			case f.CanInt():
				return int(f.Int()), true
			case f.CanUint():
				return int(f.Uint()), true
			}
		}
	}
	return 0, false
}
