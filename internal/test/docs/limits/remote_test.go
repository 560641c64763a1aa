package limits_test

// remoteRows continues the table of the manual with the limits that an ordinary service does not reach. Its columns are
// the input, the maximum, and the result beyond the maximum.
//
// The value of a step can have 10,000 levels of nesting, which is the limit of encoding/json.
const remoteRows = `
| payload, however large MaxPayload is | 255 MiB | PayloadError: payload |
| nesting of a payload | 500 levels; also for a result, a checkpoint and a signal | PayloadError: payload |
| digits before the decimal point | 131,072 in a number of a payload | PayloadError: payload |
| digits after the decimal point | 16,383 in a number of a payload | PayloadError: payload |
| all jobs or deliveries of one call | 512 MiB | PayloadError: payload |
| name of a task | 255 bytes | PayloadError: task |
| name of a child | 245 bytes | PayloadError: name |
| name of a patch | 246 bytes | PayloadError: name |
| name of a topic | 255 bytes | PayloadError: topic |
| IdempotencyKey | 1 MiB, including the prefix that a topic or a webhook adds | PayloadError: idempotency_key |
| MaxAttempts | 2,147,483,647 | PayloadError: max_attempts |
| levels of Children | 1,000 | PayloadError: children |
| descendants in one call | 1,000,000 | PayloadError: children |
| cases of a Select | 1,000 | PayloadError: cases |
| cron expression | 256 bytes | ScheduleError: cron |
| Limits.Slots | 2,147,483,647 | PayloadError: slots |
| Limits.Rate.Jobs | 2,147,483,647 | PayloadError: rate |
| Limits.Rate.Burst | 1,000,000 | PayloadError: rate |
| Limits.Reason | 4,000 bytes | PayloadError: reason |
| Filter.ErrorContains | 1 MiB; also for the other texts that a filter matches | PayloadError: ErrorContains |
| name of a worker in Reclaim | 1,000 bytes | PayloadError: worker |
| name of a webhook's event in Publish | 255 bytes | PayloadError: event |
| id of an endpoint | 255 bytes | EndpointError: ID |
| URL of an endpoint | 1 MiB in PGStore.Put | EndpointError: URL |
| headers of an endpoint | 1 MiB of names and values in PGStore.Put | EndpointError: Header |
| events of an endpoint | 1,000 | EndpointError: Events |
| secrets of an endpoint | 10 | EndpointError: Secrets |
| secret | 64 bytes | SecretError |
| id in webhook.Sign | 255 bytes | SignError: id |
| WorkerOptions.Concurrency | 10,000 | panic at startup |
| WorkerOptions.Name | 200 bytes | panic at startup |
| TaskOptions.Priority | 1,000, positive or negative | panic at startup |
| name of a cluster's node | 63 bytes | panic at startup |
| Options.Schema | 51 bytes | SchemaError |
| reason of a cancellation | 4,000 characters | cut |
| reason of MarkSucceeded | 500 characters | cut |
| CatchUpAll | 10,000 slots | cut |
`
