/** Limits of a feed on Kafka. */
import type { LimitTable } from '#lib/limit.ts'

export const kafkaLimits = {
  kafkaAppendTimeoutMs: {
    value: 10_000,
    unit: 'ms',
    what: 'duration of an append to Kafka, including retries',
    over: 'its outcome is unknown (`feed/append-unknown`), and the master reads the feed to find out',
  },
  kafkaRequestTimeoutMs: {
    value: 5_000,
    unit: 'ms',
    what: 'response time of a Kafka broker',
    over: 'the feed connection is dropped (`feed/lost`) and reopened',
  },
} as const satisfies LimitTable

/** Size of one atomic record batch. With Kafka's overhead it stays below the topic's max.message.bytes. */
export const BATCH_BYTES_MAX = 7 << 20
