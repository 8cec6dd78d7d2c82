//go:build !go1.27

package dbrouter

import "database/sql/driver"

func (r *handleRows) forDriver() driver.Rows { return r }
