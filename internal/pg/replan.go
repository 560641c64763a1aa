package pg

// Replan is a condition that makes the server plan a prepared statement for each execution. It is for lookups in a
// caller's transaction, whose settings are not ours to change. A plan that the server has kept since a table was small
// reads the whole table until the next analyze. A new plan uses the table's present size.
//
// The condition is true, because $1 must not be null; an earlier part of the statement must determine its type. A plan
// for the actual arguments drops the subquery. A generic plan contains it, and so its estimate of about 60,000 is never
// the cheaper one. With plan_cache_mode = force_generic_plan, the subquery still does not run, and the estimate is
// below the default jit_above_cost.
//
// An SQL function would be cheaper, but an enqueue must also work while that function's migration is late.
const Replan = `($1 is not null or (select pg_catalog.count(*) from pg_catalog.generate_series(1, 5000000)) is null)`
