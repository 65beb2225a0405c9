/**
 * Two masters share one real anvil and one feed, and the tests check which of them publishes each block. Time
 * advances only when a test advances it, so a grace period never expires by accident.
 */
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { devGenesis } from '#cli/dev/genesis.ts'
import type { RecordLog } from '#base/io/record-log/record-log.ts'
import { createMemoryRecordLog } from '#base/io/testing/memory-record-log.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { decodeRecord } from '#cluster/feed/codec/record.ts'
import { GRACE_MS_MIN } from '#cluster/feed/fork-choice/grace.ts'
import { needs } from '#test/support/prerequisites.ts'
import { waitFor } from '#test/support/wait.ts'
import { Anvil } from '#test/support/anvil.ts'
import { recordsOf } from './feed.ts'
import { type RunningMaster, startMaster } from './one-master.ts'

const WAIT_MS = 60_000
const skip = needs('anvil')
const dir = mkdtempSync(join(tmpdir(), 'drover-masters-'))
const genesisText = JSON.stringify(devGenesis(1_700_000_000))
const genesisFile = join(dir, 'genesis.json')
writeFileSync(genesisFile, genesisText)
after(() => rmSync(dir, { recursive: true, force: true }))

class Pair implements AsyncDisposable {
  readonly anvil: Anvil
  readonly log: RecordLog = createMemoryRecordLog()
  readonly clock = createVirtualClock()
  readonly masters = new Map<string, RunningMaster>()
  /** Delays each append of a master. */
  beforeAppend = async (_id: string, _records: readonly Uint8Array[]): Promise<unknown> => undefined

  private constructor(anvil: Anvil) {
    this.anvil = anvil
  }
  /** Starts both masters: m1 leads at block 1, and m2 has caught up. */
  static async open(): Promise<Pair> {
    const pair = new Pair(await Anvil.start(genesisFile))
    pair.start('m1')
    await pair.mine('m1')
    pair.start('m2')
    await pair.serves('m2')
    await pair.names('m2')
    return pair
  }

  start(id: string): void {
    const log: RecordLog = {
      ...this.log,
      append: (records) => this.beforeAppend(id, records).then(() => this.log.append(records)),
      close: async () => {},
    }
    const { clock } = this
    const plan = { url: this.anvil.webSocket, genesisText, id, clock }
    this.masters.set(id, startMaster({ ...plan, openLog: async () => log }))
  }
  async mine(...namedBy: string[]): Promise<void> {
    await this.anvil.mine()
    for (const id of namedBy) await this.names(id)
  }
  async names(id: string): Promise<void> {
    const { hash, number } = await this.anvil.block('latest')
    await waitFor(`${id} names block ${number}`, WAIT_MS, async () =>
      (await recordsOf(this.log)).find(
        ({ producer, body }) => producer === id && body.kind === 'headEvent' && body.head.hash === hash,
      ),
    )
  }
  async serves(id: string): Promise<void> {
    await waitFor(`${id} serves`, WAIT_MS, async () =>
      (await recordsOf(this.log)).find(
        ({ producer, body }) => producer === id && body.kind === 'heartbeat' && body.phase === 'serving',
      ),
    )
  }
  /** Returns the published blocks as `number by producer`, in feed order. */
  async published(): Promise<string[]> {
    return (await recordsOf(this.log)).flatMap(({ producer, body }) =>
      body.kind === 'framePart' && body.index === body.count - 1
        ? [`${body.block.number} by ${producer}`]
        : [],
    )
  }
  /** Asserts that the feed has exactly one frame of each block up to `last`. */
  async assertOnce(last: number): Promise<void> {
    assert.deepEqual(
      (await this.published()).map((one) => Number.parseInt(one)),
      Array.from({ length: last }, (_, i) => i + 1),
    )
  }
  async [Symbol.asyncDispose](): Promise<void> {
    const stopped = Promise.allSettled([...this.masters.values()].map((master) => master.stop()))
    await this.clock.advance(10_000) // lets the last append of a stuck master time out
    await stopped
    await this.anvil.stop()
  }
}

test(
  'one master publishes each block, and the other reports it as head after reading it back',
  skip,
  async () => {
    await using pair = await Pair.open()
    for (let i = 0; i < 5; i++) await pair.mine('m1', 'm2')
    await pair.assertOnce(6)
  },
)

test(
  'a leader announces its stop, and the other master publishes the next block without waiting',
  skip,
  async () => {
    await using pair = await Pair.open()
    await pair.masters.get('m1')?.stop()
    await pair.mine('m2')
    await pair.mine('m2')
    assert.deepEqual(await pair.published(), ['1 by m1', '2 by m2', '3 by m2'])
  },
)

test('the other master publishes without waiting if the leader is stuck', skip, async () => {
  await using pair = await Pair.open()
  pair.beforeAppend = async (id) => id === 'm1' && new Promise(() => {})
  await pair.mine('m2')
  assert.deepEqual(await pair.published(), ['1 by m1', '2 by m2'])
})

test('the other master publishes after a grace period if the claimant is stuck', skip, async () => {
  await using pair = await Pair.open()
  let stuck: string | undefined
  pair.beforeAppend = async (id, records) => {
    if (records.some((bytes) => decodeRecord(bytes).body.kind === 'framePart')) stuck ??= id
    if (id === stuck) await new Promise(() => {})
  }
  await pair.mine()
  const other = (await waitFor('a claimant', WAIT_MS, () => stuck)) === 'm1' ? 'm2' : 'm1'
  await waitFor(`${other} publishes block 2`, WAIT_MS, async () => {
    await pair.clock.advance(GRACE_MS_MIN)
    return (await pair.published())[1]
  })
  assert.deepEqual(await pair.published(), ['1 by m1', `2 by ${other}`])
})

test('a new master catches up from the feed and repeats no block', skip, async () => {
  await using pair = await Pair.open()
  for (let i = 0; i < 3; i++) await pair.mine('m1', 'm2')
  pair.start('m3')
  await pair.serves('m3')
  await pair.mine('m1', 'm2', 'm3')
  await pair.assertOnce(5)
})

test('a restarted master resumes at the end of the feed, and reports its heads in order', skip, async () => {
  await using pair = await Pair.open()
  for (let i = 0; i < 40; i++) await pair.mine('m1')
  await pair.masters.get('m2')?.stop()
  pair.masters.delete('m2')
  for (let i = 0; i < 5; i++) await pair.mine('m1')
  const before = (await recordsOf(pair.log)).length
  pair.start('m2')
  await pair.names('m2')
  const { metrics } = pair.masters.get('m2') as RunningMaster
  assert.doesNotMatch(metrics, /blocks_executed_total [1-9]/)
  await pair.mine('m1', 'm2')
  const heads = (await recordsOf(pair.log))
    .slice(before)
    .flatMap(({ producer, body }) =>
      producer === 'm2' && body.kind === 'headEvent' ? [body.head.number] : [],
    )
  assert.deepEqual(
    heads,
    heads.toSorted((a, b) => a - b),
  )
  assert.equal(heads[0], 46)
  await pair.assertOnce(47)
})
