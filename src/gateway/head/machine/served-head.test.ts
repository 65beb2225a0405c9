import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import type { DecidedHead } from '#ethereum/chain/block/decided-head.ts'
import { CLAIM_TIMEOUT_MS } from './claims.ts'
import { QUORUM_TIMEOUT_MS_MAX, QUORUM_TIMEOUT_MS_MIN } from './quorum-timeout.ts'
import {
  createServedHead,
  type HeadEffect,
  type HeadInput,
  holders,
  type ServedHead,
  servedHead,
  step,
} from './served-head.ts'
import { block, headIn, numberIn, printHead, replay, type ScriptStep } from './testing/script-test.ts'

const NONCE = 7
const SILENT_MS = 300

test('the served-head machine matches the scripts in testdata/served-head.txt', () =>
  replay('served-head', start))

test('stale replicas do not outvote one that follows the feed, but decide while all are stale', () => {
  const view = createServedHead(NONCE)
  const old = headIn('9:5:1')
  const next = headIn('10:6:1')
  for (const id of ['r1', 'r2', 'r3']) step(view, { ...status(id, old, 0), isStale: true })
  step(view, { kind: 'feedEnd', nonce: NONCE, next: 10, nowMs: 1 })
  assert.deepEqual(servedHead(view), old)
  step(view, status('r1', next, 2))
  step(view, { kind: 'tick', nowMs: 2 + QUORUM_TIMEOUT_MS_MAX })
  assert.deepEqual(servedHead(view), next)
})

test('the time that a gateway waits for the end of the feed does not count as a stall', () => {
  const view = createServedHead(NONCE)
  for (const [id, head] of Object.entries({ r1: '9:5:1', r2: '9:6:1' }))
    step(view, { ...status(id, headIn(head), 0), timeoutMs: 60_000 })
  const isStall = ({ kind }: HeadEffect): boolean => kind === 'held'
  assert.ok(!step(view, { kind: 'feedEnd', nonce: NONCE, next: 10, nowMs: 5_000 }).some(isStall))
  assert.ok(step(view, { kind: 'tick', nowMs: 5_000 + CLAIM_TIMEOUT_MS }).some(isStall))
})

function start(): ScriptStep {
  const view = createServedHead(NONCE)
  return (line) =>
    line === 'holders' ? [holders(view).join(' ') || 'none'] : step(view, parse(line)).map(print)
}

function parse(line: string): HeadInput {
  const [kind = '', id = ''] = line.split(' ')
  const nowMs = numberIn(line, 'at')
  if (kind === 'lost') return { kind, id, nowMs }
  if (kind === 'end') return { kind: 'feedEnd', nonce: Number(id), next: numberIn(line, 'next'), nowMs }
  if (kind === 'tick') return { kind, nowMs }
  return {
    ...status(id, headIn(/head=(\S+)/.exec(line)?.[1] ?? ''), nowMs),
    applied: numberIn(line, 'applied'),
    passed: [.../passed=(\S+)/g[Symbol.matchAll](line)].map(([, text = '']) => headIn(text)),
    routable: !line.includes('catching-up'),
  }
}

/** Builds a status. `r1/2` is the second stream of r1. Names that start with m are masters. */
function status(id: string, head: DecidedHead, nowMs: number): HeadInput & { kind: 'status' } {
  const group = id.split('/')[0] as string
  const role = id.startsWith('m') ? 'master' : 'replica'
  const applied = head.position + 1
  return {
    kind: 'status',
    id,
    group,
    role,
    applied,
    head,
    routable: true,
    timeoutMs: SILENT_MS,
    nowMs,
  }
}

function print(effect: HeadEffect): string {
  switch (effect.kind) {
    case 'serve':
      return `serve ${printHead(effect.head)}`
    case 'requestFeedEnd':
      return `request the feed's end from ${effect.id}, nonce ${effect.nonce}`
    case 'evict':
      return `evict ${effect.id}`
    case 'distrust':
      return `distrust ${effect.group} for position ${effect.position}: ${effect.streams.join(' ')}`
    case 'trust':
      return `trust ${effect.group}`
    case 'held':
      return `held at position ${effect.position}: ${effect.reason}`
    case 'released':
      return 'released'
    case 'arm':
      return `arm ${effect.atMs}`
  }
}

/**
 * A feed in which each position decides a head, with growth, reorgs to lower numbers, and monotonic finality.
 */
const feedArbitrary = fc
  .array(fc.record({ growth: fc.integer({ min: -2, max: 3 }), finalize: fc.boolean() }), {
    minLength: 5,
    maxLength: 25,
  })
  .map((moves) => {
    const heads: DecidedHead[] = []
    let number = 10
    let finalized = 5
    moves.forEach(({ growth, finalize }, position) => {
      number = Math.max(finalized, number + growth)
      if (finalize) finalized = Math.min(number, finalized + 1)
      const final = block(finalized)
      heads.push({ position, head: block(number, position % 8), safe: final, finalized: final })
    })
    return heads
  })

const ACTIONS = [
  'advance',
  'advance',
  'advance',
  'repeat',
  'lose',
  'catchUp',
  'end',
  'restart',
  'wait',
] as const
const actionArbitrary = fc.record({
  replica: fc.integer({ min: 0, max: 3 }),
  what: fc.constantFrom(...ACTIONS),
  by: fc.integer({ min: 1, max: 4 }),
  waitMs: fc.integer({ min: 0, max: 160 }),
})
type Action = { replica: number; what: (typeof ACTIONS)[number]; by: number; waitMs: number }

test('the served head is monotonic and only its holders are routable, under any reports, losses and delays', async () => {
  let served = 0
  await fc.assert(
    fc.property(
      feedArbitrary,
      fc.array(actionArbitrary, { minLength: 20, maxLength: 120 }),
      (feed, actions) => {
        served += new Simulation(feed, 'all honest').run(actions)
      },
    ),
    { numRuns: 150 },
  )
  assert(served > 100, `the property exercises moves of the head: ${served}`)
})

test('with a master connected, the head of one wrong replica out of three is never served', async () => {
  let served = 0
  await fc.assert(
    fc.property(
      feedArbitrary,
      fc.array(actionArbitrary, { minLength: 20, maxLength: 120 }),
      (feed, actions) => {
        served += new Simulation(feed, 'replica 0 is wrong').run(actions)
      },
    ),
    { numRuns: 150 },
  )
  assert(served > 100, `the property exercises moves of the head: ${served}`)
})

/**
 * Simulates four streams of three replicas with punctual timers, and checks the invariants after each input.
 */
class Simulation {
  readonly #feed: readonly DecidedHead[]
  readonly #isOneWrong: boolean
  readonly #applied = [0, 0, 0, 0]
  readonly #lastSeenMs = this.#applied.map(() => Number.NEGATIVE_INFINITY)
  #view: ServedHead = createServedHead(NONCE)
  #incarnation = 0
  #nowMs = 0
  #armedMs = Number.POSITIVE_INFINITY
  #feedEnd = 1
  #moves = 0
  #highest: DecidedHead | undefined

  constructor(feed: readonly DecidedHead[], who: 'all honest' | 'replica 0 is wrong') {
    this.#feed = feed
    this.#isOneWrong = who === 'replica 0 is wrong'
  }

  /** Runs the actions, and returns how often the head moved. */
  run(actions: readonly Action[]): number {
    for (const action of actions) {
      this.#wait(action.waitMs)
      this.#act(action)
    }
    return this.#moves
  }

  #wait(ms: number): void {
    const untilMs = this.#nowMs + ms
    while (this.#armedMs <= untilMs) {
      this.#nowMs = this.#armedMs
      this.#armedMs = Number.POSITIVE_INFINITY
      this.#input({ kind: 'tick', nowMs: this.#nowMs })
    }
    this.#nowMs = untilMs
  }

  #act({ replica, what, by }: Action): void {
    const nowMs = this.#nowMs
    const applied = this.#applied
    const at = applied[replica] ?? 0
    if (what === 'advance') applied[replica] = Math.min(this.#feed.length, at + by)
    this.#feedEnd = Math.max(this.#feedEnd, ...applied)
    if (what === 'wait') return
    if (what === 'end')
      return this.#input({ kind: 'feedEnd', nonce: NONCE + this.#incarnation, next: this.#feedEnd, nowMs })
    if (what === 'restart') {
      this.#view = createServedHead(NONCE + ++this.#incarnation)
      this.#armedMs = Number.POSITIVE_INFINITY
      return
    }
    if (what === 'lose') {
      this.#lastSeenMs[replica] = Number.NEGATIVE_INFINITY
      applied[replica] = Math.max(0, at - by) // it restarts from an older store
      return this.#input({ kind: 'lost', id: `${replica}`, nowMs })
    }
    const head = this.#feed[(applied[replica] ?? 0) - 1]
    if (head === undefined) return
    if (this.#isOneWrong) this.#input(status('m', head, nowMs))
    const isWrong = this.#isOneWrong && replica === 0
    const claimed = isWrong ? { ...head, head: block(head.head.number, 15) } : head
    this.#lastSeenMs[replica] = nowMs
    // Streams 0 and 3 are threads of one replica, unless it is the wrong one.
    const group = `${this.#isOneWrong ? Math.min(replica, 2) : replica % 3}`
    this.#input({ ...status(`${replica}`, claimed, nowMs), group, routable: what !== 'catchUp' })
  }

  #input(input: HeadInput): void {
    for (const effect of step(this.#view, input)) {
      if (effect.kind === 'arm') {
        assert(effect.atMs > this.#nowMs, 'a deadline lies ahead')
        this.#armedMs = effect.atMs
      } else if (effect.kind === 'distrust') {
        assert(this.#isOneWrong && effect.group === '0', 'replicas of one feed never contradict each other')
      } else if (effect.kind === 'serve') this.#served(effect.head)
    }
    const served = servedHead(this.#view)
    for (const id of holders(this.#view)) {
      assert(
        this.#nowMs <= (this.#lastSeenMs[Number(id)] ?? 0) + SILENT_MS + 1,
        'no silent replica is routable',
      )
      assert((this.#applied[Number(id)] ?? 0) > (served?.position ?? 0), 'a routable replica holds the head')
    }
  }

  #served(head: DecidedHead): void {
    this.#moves++
    assert.equal(head, this.#feed[head.position], 'the served head is the one that the feed decided')
    assert(
      head.position >= (this.#highest?.position ?? -1),
      'the served position never decreases, not over a restart either',
    )
    assert(head.finalized.number >= (this.#highest?.finalized.number ?? 0), 'finalized never decreases')
    this.#highest = head
  }
}

test('the quorum timeout follows the block time, within its bounds', () => {
  for (const [blockMs, timeoutMs] of [
    [50, QUORUM_TIMEOUT_MS_MIN],
    [250, 62.5],
    [2_000, QUORUM_TIMEOUT_MS_MAX],
    [12_000, QUORUM_TIMEOUT_MS_MAX],
  ] as const) {
    const view = createServedHead(NONCE)
    let nowMs = 0
    const report = (id: string, number: number): HeadEffect[] =>
      step(view, status(id, headIn(`${number}:${number}:0`), nowMs))
    const isServed = (effects: readonly HeadEffect[]): boolean => effects.some(({ kind }) => kind === 'serve')
    for (const id of ['a', 'b', 'c', 'm']) report(id, 1)
    step(view, { kind: 'feedEnd', nonce: NONCE, next: 1, nowMs })
    for (let number = 2; number < 8; number++) {
      nowMs += blockMs
      for (const id of ['a', 'b', 'c']) report(id, number)
    }
    nowMs += blockMs
    for (const id of ['b', 'c']) report(id, 7) // alive, but not advancing
    report('m', 8)
    assert.ok(!isServed(report('a', 8)), 'one of three')
    const tick = (atMs: number): HeadEffect[] => step(view, { kind: 'tick', nowMs: atMs })
    assert.ok(!isServed(tick(nowMs + timeoutMs - 1)), `${blockMs} ms: too early`)
    assert.ok(isServed(tick(nowMs + timeoutMs)), `${blockMs} ms: too late`)
  }
})
