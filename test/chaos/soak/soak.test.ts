import assert from 'node:assert/strict'
import { test } from 'node:test'
import { type Log, LogChecker } from './log-checker.ts'
import { plotSamples } from './plot.ts'
import { compareThirds, isLeak, type ProcessSample, type Sample } from './samples.ts'

const MIB = 2 ** 20
const SAMPLES = 720

/** Records two hours of three gateways and replicas, whose memory rises during warm-up and between collections. */
function record(
  change: (process: ProcessSample, i: number) => Partial<ProcessSample> = () => ({}),
): Sample[] {
  return Array.from({ length: SAMPLES }, (_, i) => ({
    seconds: 10 * (i + 1),
    third: 1 + Math.floor((3 * i) / SAMPLES),
    events: i === 50 ? ['restart node1'] : [],
    block: 40 * i,
    headDelayMs: i === 60 ? undefined : { p50: 80, p99: 200 },
    readMs: { p50: 0.5, p99: 30 },
    processes: ['node1', 'node2', 'node3'].flatMap((machine) =>
      ['gateway', 'replica'].map((role) => {
        const memoryBytes = (Math.min(100, i) + 5 * (i % 7)) * MIB
        const usual = { machine, role, memoryBytes, descriptors: 50 + (i % 3), cpuSeconds: i }
        return { ...usual, ...change(usual, i) }
      }),
    ),
    diskBytes: { replicas: i * MIB },
    ownMemoryBytes: MIB,
  }))
}

const leaksIn = (samples: readonly Sample[]): string[] =>
  compareThirds(samples)
    .filter(isLeak)
    .map(({ role, resource }) => `${role} ${resource}`)

test('compareThirds accepts warm-up, peaks and connections that move between machines', () => {
  assert.deepEqual(leaksIn(record()), [])
  assert.deepEqual(leaksIn(record((_, i) => (i % 100 > 90 ? { memoryBytes: i * 10 * MIB } : {}))), [])
  const busy = (i: number): string => (i < 480 ? 'node1' : 'node2')
  assert.deepEqual(leaksIn(record(({ machine }, i) => (machine === busy(i) ? { descriptors: 90 } : {}))), [])
})

test('compareThirds finds a leak of memory or descriptors in one process', () => {
  const leaky = (role: string, change: Parameters<typeof record>[0] & {}): Sample[] =>
    record((one, i) => (one.machine === 'node2' && one.role === role ? change(one, i) : {}))
  assert.deepEqual(
    leaksIn(leaky('gateway', ({ memoryBytes }, i) => ({ memoryBytes: memoryBytes + (i * MIB) / 4 }))),
    ['gateway memoryBytes'],
  )
  assert.deepEqual(
    leaksIn(leaky('replica', ({ descriptors }, i) => ({ descriptors: descriptors + Math.floor(i / 10) }))),
    ['replica descriptors'],
  )
})

test('compareThirds tells a job that runs for longer from one that leaks', () => {
  const job = (descriptorsAt: (i: number) => number): Sample[] =>
    record(({ role }, i) =>
      role === 'gateway' ? { role: 'snapshot create', descriptors: descriptorsAt(i) } : {},
    )
  assert.deepEqual(leaksIn(job((i) => (i % 10 < (i < 480 ? 5 : 9) ? 40 : 24))), [])
  assert.deepEqual(leaksIn(job((i) => 24 + Math.floor(i / 60))), ['snapshot create descriptors'])
})

test('compareThirds fails a run that lacks its last third, or a role in it', () => {
  assert.equal(leaksIn(record().slice(0, SAMPLES / 2)).length, 4)
  const renamed = record(({ role }, i) => (role === 'gateway' && i > 500 ? { role: 'other' } : {}))
  assert.ok(leaksIn(renamed).includes('gateway memoryBytes'))
})

test('plotSamples draws every line within the picture, however early the run was interrupted', () => {
  for (const length of [1, 2, 300, SAMPLES]) {
    const svg = plotSamples(record().slice(0, length))
    const [width = 0, height = 0] = (/viewBox="0 0 (\d+) (\d+)"/.exec(svg) ?? []).slice(1).map(Number)
    const lines = [...svg.matchAll(/points="(.*?)"/g)].map(([, points = '']) =>
      points.split(' ').filter(Boolean),
    )
    assert.doesNotMatch(svg, /NaN|Infinity|undefined/)
    assert.equal(lines.length, 10)
    assert.equal(lines[0]?.length, length)
    for (const [x = -1, y = -1] of lines.flat().map((point) => point.split(',').map(Number)))
      assert.ok(x >= 0 && x <= width && y >= 0 && y <= height, `${x},${y}`)
  }
})

test('LogChecker finds a log that is missed, repeated or not removed', () => {
  const chain = [1, 2, 3, 4].map((number) => ({
    number,
    hash: `0x${number}` as const,
    payload: { transactions: ['0x'] },
  }))
  const log = (number: number, more: Partial<Log> = {}): Log => ({
    ...{ blockNumber: `0x${number}`, blockHash: `0x${number}`, logIndex: '0x0', removed: false },
    ...more,
  })
  const check = (...logs: readonly Log[]): string[] => {
    const checker = new LogChecker()
    return [log(1), ...logs, log(3), log(4)].flatMap((one) => (checker.take(one), checker.check(chain, 1)))
  }
  const replaced = log(2, { blockHash: '0xb' })
  assert.deepEqual(check(replaced, { ...replaced, removed: true }, log(2)), [])
  assert.deepEqual(check(), ['missed log 0 of block 0x2'])
  assert.deepEqual(check(log(2), log(2)), ['got log 0 of block 0x2 twice'])
  assert.deepEqual(check(log(2), log(1)), ['still has log 0 of block 0x1'])
  assert.deepEqual(check(replaced, log(2)), ['still has log 0 of block 0xb'])
})
