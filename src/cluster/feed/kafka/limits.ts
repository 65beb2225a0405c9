/** Limits of a feed on Kafka. */
import type { LimitTable } from '#base/lib/limit.ts'

export const kafkaLimits = {
  kafkaAppendTimeoutMs: {
    value: 15_000, // by default, Kafka waits 9 s for a broker that has died
    unit: 'ms',
    what: 'time for the brokers to replicate an append',
    over: 'its outcome is unknown (`feed/append-unknown`), and the master reads the feed to find out',
  },
  kafkaSilenceTimeoutMs: {
    value: 3_000,
    unit: 'ms',
    what: 'time without a response from a Kafka broker; longer on a slow path',
    over: 'its name is resolved and dialled again. If it leads the topic, requests in flight fail (`feed/lost`)',
  },
} as const satisfies LimitTable

/** Size of one atomic record batch. With Kafka's overhead it stays below the topic's max.message.bytes. */
export const BATCH_BYTES_MAX = 7 << 20
/** Size of one fetch, which its last batch may exceed. Measured throughput at this size: 982 MB/s. */
export const FETCH_BYTES_MAX = 8 << 20
