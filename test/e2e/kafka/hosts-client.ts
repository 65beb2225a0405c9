/**
 * The workload of hosts.e2e.test.ts, which runs on a host of its own. It writes to a feed and to etcd, reads both back, and
 * keeps its progress in the file `progress.json`.
 */
import { renameSync, writeFileSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { openControl } from '#service/control/open.ts'
import { openKafkaRecordLog } from '#cluster/feed/kafka/record-log.ts'
import { silent } from '#base/io/logger.ts'
import { createClock } from '#base/io/node/clock/clock.ts'
import type { RecordLog } from '#base/io/record-log/record-log.ts'
import { fromUtf8, utf8 } from '#base/lib/bytes.ts'
import { faultCode } from '#base/lib/fault.ts'
import { PeerTable } from '#cluster/net/peers.ts'

const PAUSE_MS = 100
const [brokers = '', etcd = '', topic = ''] = process.argv.slice(2)
const peers = new PeerTable(createClock())
/** The last values that were sent to and read from the feed, and written to and watched on etcd. */
const progress = { sent: 0, read: 0, written: 0, watched: 0, violations: [] as string[] }
export type Progress = typeof progress & { readonly unreachable: readonly string[] }
const acknowledged = new Map<number, number>()
const values: number[] = []

async function withLog(use: (log: RecordLog) => Promise<void>): Promise<never> {
  const options = {
    brokers: brokers.split(','),
    topic,
    mayCreate: true,
    tlsAuthorities: undefined,
    sasl: undefined,
  }
  for (; ; await sleep(PAUSE_MS)) {
    let log: RecordLog | undefined
    try {
      log = await openKafkaRecordLog({ ...options, peers })
      await use(log)
    } catch (error) {
      console.log(new Date().toISOString(), String(error))
      if (!/^feed\/(lost|append-unknown|topic-missing)$/.test(faultCode(error) ?? ''))
        progress.violations.push(String(error))
    }
    await log?.close()
  }
}

void withLog(async (log) => {
  for (; ; await sleep(PAUSE_MS)) {
    const value = ++progress.sent
    const [position = -1] = await log.append([utf8(String(value))])
    acknowledged.set(position, value)
  }
})
void withLog(async (log) => {
  for await (const records of log.tail(values.length, new AbortController().signal))
    for (const { position, bytes } of records) {
      const value = Number(fromUtf8(bytes))
      if (position !== values.length || values.includes(value))
        progress.violations.push(`read ${value} at ${position}`)
      values.push(value)
      progress.read = value
    }
})
void withLog(async (log) => {
  for (; ; await sleep(PAUSE_MS)) {
    const known = Math.max(values.length - 1, ...acknowledged.keys())
    const { next } = await log.bounds()
    if (next <= known) progress.violations.push(`the feed ends at ${next}, after ${known} was seen`)
  }
})

const control = openControl({ control: `etcd://${etcd}`, controlTimeoutMs: 60_000 }, silent, peers)
void (async () => {
  for (; ; await sleep(PAUSE_MS)) await control.write([{ key: topic, value: String(++progress.written) }])
})()
void (async () => {
  for await (const changes of control.watch(topic, 0, new AbortController().signal))
    for (const { value } of changes)
      if (Number(value) !== ++progress.watched) progress.violations.push(`watched ${value} out of turn`)
})()

for (; ; await sleep(PAUSE_MS)) {
  const lost = [...acknowledged].filter(([position, value]) => (values[position] ?? value) !== value)
  const violations = [...progress.violations, ...lost.map(([, value]) => `lost ${value}`)]
  const unreachable = peers.list().flatMap(({ state, address }) => (state === 'unreachable' ? address : []))
  writeFileSync('progress.new', JSON.stringify({ ...progress, violations, unreachable }))
  renameSync('progress.new', 'progress.json')
}
