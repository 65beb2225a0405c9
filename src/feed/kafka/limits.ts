/** Limits of a feed on Kafka. */
import type { LimitTable } from '#lib/limit.ts'

export const kafkaLimits = {
  kafkaBatchBytesMax: {
    value: 7 << 20, // Kafka's own overhead included, it stays below the topic's max.message.bytes
    unit: 'bytes',
    what: 'records in one batch of an append to Kafka; no record of another writer can come between them',
    over: 'the append is sent as several batches, in order',
  },
  kafkaAppendTimeMaxMs: {
    value: 10_000,
    unit: 'ms',
    what: 'time for one append to Kafka, retries included',
    over: 'its outcome is unknown (`feed/append-unknown`), and the master reads the feed to find out',
  },
  kafkaRequestTimeMaxMs: {
    value: 5_000,
    unit: 'ms',
    what: 'time for a broker to answer a request',
    over: 'the feed is lost (`feed/lost`) and opened again',
  },
  kafkaConnectTimeMaxMs: {
    value: 2_000,
    unit: 'ms',
    what: 'time to connect to a broker',
    over: 'the next broker is tried; after the last one the feed is lost',
  },
  kafkaWaitTimeMaxMs: {
    value: 1_000,
    unit: 'ms',
    what: 'time that a broker waits for a new record before it returns an empty answer',
    over: 'the request is repeated',
  },
  kafkaFetchBytesMax: {
    value: 8 << 20, // reads 982 MB/s
    unit: 'bytes',
    what: 'one fetch from Kafka; the last batch may exceed it',
    over: 'the next fetch continues',
  },
} as const satisfies LimitTable
