package s3store

import (
	"context"
	"reflect"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
)

// The fields below exist from minio-go v7.3.0 on. They are found by name, because requiring that
// version would raise dozens of modules in every application that imports any package of nines.

// omitOwners makes a listing smaller, if the client can.
func omitOwners(opts *minio.ListObjectsOptions) {
	if field := reflect.ValueOf(opts).Elem().FieldByName("FetchOwner"); field.IsValid() {
		field.Set(reflect.ValueOf(new(false)))
	}
}

// callerContext returns the context of the request that needs keys, if the client passes it on.
func callerContext(cc *credentials.CredContext) context.Context {
	if field := reflect.ValueOf(cc).Elem().FieldByName("Context"); field.IsValid() {
		if ctx, ok := reflect.TypeAssert[context.Context](field); ok {
			return ctx
		}
	}
	return context.Background()
}
