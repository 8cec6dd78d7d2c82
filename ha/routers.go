package ha

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/nines-go/nines/dbrouter"
	"github.com/nines-go/nines/internal/db/dialect"
	"github.com/nines-go/nines/internal/part/serving"
)

// Router returns the router that [Connect] has opened for Options.Replicas, SearchReplicas or Router,
// or the one that was passed to [Open]. Otherwise it returns nil.
//
// For a router of Connect, Reconfigure and Recycle also change the library's background pool, and
// Reconfigure keeps the limits of the pool, the logger and the key for tokens unless its Config sets
// others. It keeps no other setting of Options.Router. [App.Close] closes that router.
func (a *App) Router() *dbrouter.Router { return a.router }

// wantsRouters reports whether Connect opens routers instead of plain pools.
func (o Options) wantsRouters() bool {
	return len(o.Replicas) > 0 || len(o.SearchReplicas) > 0 || o.Router != nil
}

// openOnRouters opens the program's router, that of the background work, and the App on them.
func (a *App) openOnRouters(ctx context.Context, name string, o Options) error {
	cfg := dbrouter.Config{
		DriverName:               a.source.driverName,
		DataSource:               cmp.Or(a.source.given, "postgres://"), // The PG* variables complete it.
		DataSourceReplicas:       o.Replicas,
		DataSourceSearchReplicas: o.SearchReplicas,
		OpenWithoutMaster:        o.WaitForDatabase > 0,
	}
	if o.Router != nil {
		o.Router(&cfg)
	}
	cfg.Logger = a.logger(cfg.Logger)
	configs := routerDefaults{cfg, a.source.dialect}.configs
	cfg, backgroundCfg := configs(cfg)

	router, err := dbrouter.Open(ctx, cfg)
	if err != nil {
		return err
	}
	a.closePools = router.Close

	var background *dbrouter.Router
	if a.source.dialect != dialect.SQLite {
		if background, err = dbrouter.Open(ctx, backgroundCfg); err != nil {
			return fmt.Errorf("%s: %w", a.backgroundName(), err)
		}
		a.closePools = func() error { return errors.Join(router.Close(), background.Close()) }
		o.BackgroundDB = background.Master().DB()
	}
	router.Internal().Pair(background, configs)

	if err := a.open(ctx, router, name, o); err != nil {
		return err
	}
	if len(cfg.TokenKey) > 0 {
		router.Internal().ShareTokenKey(cfg.TokenKey)
		return nil
	}

	key, err := a.values.Secret(ctx, "router-tokens", 32) // The name is a stored format.
	if err != nil {
		a.unshareLedger()
		return err
	}
	router.Internal().ShareTokenKey(key)
	return nil
}

// routerDefaults supplies the limits that a router's Config leaves out, also in Reconfigure.
type routerDefaults struct {
	first   dbrouter.Config // as Options.Router has left it
	dialect dialect.Dialect
}

// configs completes the settings of the program's router, and derives those of the background router.
func (d routerDefaults) configs(cfg dbrouter.Config) (program, background dbrouter.Config) {
	limit := appConns
	if d.dialect == dialect.SQLite {
		limit = sqliteConns
	}
	cfg.MaxOpenConns = cmp.Or(cfg.MaxOpenConns, d.first.MaxOpenConns, limit)
	cfg.MaxIdleConns = cmp.Or(cfg.MaxIdleConns, d.first.MaxIdleConns, cfg.MaxOpenConns)
	cfg.ConnMaxLifetime = cmp.Or(cfg.ConnMaxLifetime, d.first.ConnMaxLifetime, connLifetime)
	cfg.ConnMaxIdleTime = cmp.Or(cfg.ConnMaxIdleTime, d.first.ConnMaxIdleTime, connIdleTime)
	cfg.Logger = cmp.Or(cfg.Logger, d.first.Logger)

	// The background router finds and reaches the master in the same way. The settings for the
	// program's statements do not concern it.
	background = cfg
	background.MaxOpenConns = serving.BackgroundConns
	background.MaxIdleConns = serving.BackgroundConns
	background.QueryTimeout = min(cfg.QueryTimeout, 0)
	background.ConfirmCommits = false
	background.Trace = false
	background.TraceArguments = false
	background.SlowQuery = 0

	// It reads from no replica, so it needs them only as candidates for the master.
	background.MaxLag = dbrouter.Lag{Bytes: -1, Time: -1}
	background.LagQuery = ""
	if !cfg.FollowMaster {
		background.DataSourceReplicas = nil
		background.DataSourceSearchReplicas = nil
	}
	return cfg, background
}
