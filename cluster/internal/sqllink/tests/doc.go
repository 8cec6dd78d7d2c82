// Package tests holds the tests of cluster.SQLLinks. They need database drivers, so they are in a
// package that nothing imports.
package tests
