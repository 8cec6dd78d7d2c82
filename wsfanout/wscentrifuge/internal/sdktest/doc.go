// Package sdktest tests package wscentrifuge with Centrifugo's own SDKs. It contains only tests, and
// is a module of its own so that applications do not require those SDKs.
package sdktest
