/** Runs the planner against every combination of three sources, and against the routing faults of the past. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { type Attempt, type Outcome, plan, type Source, type Step, type Tier, type View } from './plan.ts'

/** A source that ends every attempt in the same way. With `inFlight`, it never responds. */
type Scripted = Source & { readonly outcome: Outcome }

interface Case {
  readonly sources: readonly Scripted[]
  readonly isRepeatable?: boolean
  /** After two seconds, all sources become ready and the head moves. */
  readonly heals?: boolean
  readonly view?: Pick<View, 'awaited' | 'stalled'>
}

interface Trace {
  readonly end: Step<Scripted>
  readonly nowMs: number
  readonly served: number
  readonly sources: readonly Scripted[]
  /** The ids of the sources that got the request, in order. */
  readonly asked: readonly unknown[]
  /** Those since the last rebind. */
  readonly attempts: readonly Attempt[]
}

const CHANGE_MS = 2_000
const UNTIL_MS = 8_000
const LONG_AGO = -60_000

function source(
  tier: Tier,
  state: Source['state'],
  kind: Outcome['kind'],
  more?: Partial<Scripted>,
): Scripted {
  return { id: Symbol(tier), tier, state, sinceMs: 0, outcome: { kind }, ...more }
}

/** Runs a request to its end, and checks each of its steps. */
function run({ sources: first, isRepeatable = true, heals = false, view }: Case): Trace {
  let nowMs = 0
  let served = 1
  let bound = 1
  let sources = first
  let attempts: Attempt[] = []
  const asked: unknown[] = []
  for (let steps = 0; steps < 200; steps++) {
    const step = plan(
      { startMs: 0, untilMs: UNTIL_MS, isRepeatable, waitsUntilMs: {}, attempts },
      { nowMs, served: { position: served, head: { number: served } }, sources, ...view },
    )
    if (step.kind === 'rebind') {
      assert.ok(isRepeatable && served !== bound, 'only a read is repeated, and only at another head')
      ;[bound, attempts] = [served, []]
    } else if (step.kind === 'wait') {
      assert.ok(nowMs < step.untilMs && step.untilMs <= UNTIL_MS, 'P7: a wait ends by the deadline')
      const isHealed = heals && served === 1 && step.untilMs >= CHANGE_MS
      nowMs = isHealed ? CHANGE_MS : step.untilMs
      if (isHealed) [served, sources] = [2, first.map((one) => ({ ...one, state: 'ready', sinceMs: nowMs }))]
    } else if (step.kind === 'send') {
      for (const to of step.to) checkSend(to, { nowMs, sources, attempts }, isRepeatable)
      const [to = assert.fail()] = step.to
      asked.push(to.id)
      const { kind, reveals } = to.outcome
      // The call is what brings its source down, and the source restarts at once.
      if (kind === 'lost' && heals)
        sources = sources.map((one) => (one.id === to.id ? { ...one, sinceMs: nowMs + 1 } : one))
      attempts.push({
        source: to,
        sentMs: nowMs,
        endedMs: nowMs,
        outcome: { kind, reveals, left: bound },
      })
    } else return { end: step, nowMs, served, sources, attempts, asked }
  }
  return assert.fail('P7: a request ends')
}

const isUp = ({ state }: Source): boolean => state === 'ready' || state === 'lagging'

function count(attempts: readonly Attempt[], of: Source | undefined, ...kinds: Outcome['kind'][]): number {
  return attempts.filter((one) => (of ?? one.source).id === one.source.id && kinds.includes(one.outcome.kind))
    .length
}

function checkSend(
  to: Source,
  now: Pick<Trace, 'nowMs' | 'sources' | 'attempts'>,
  isRepeatable: boolean,
): void {
  const { nowMs, sources, attempts } = now
  assert.ok(isUp(to), 'a source that is away gets nothing')
  assert.ok(count(attempts, to, 'lost') < 2, 'a call does not bring a source down a third time')
  assert.ok(
    count(attempts, to, 'lacks', 'partial', 'tentative', 'refused', 'inFlight') === 0,
    'nobody is asked twice',
  )
  assert.ok(
    isRepeatable || count(attempts, undefined, 'answer', 'lost', 'left', 'inFlight') === 0,
    'a side effect happens at most once',
  )
  for (const other of sources) {
    const isEarlier = other.tier !== to.tier && to.tier !== 'replica' && other.tier !== 'upstream'
    const hasFailed = count(attempts, other, 'lacks', 'partial', 'tentative', 'refused', 'lost') > 0
    if (!isEarlier || hasFailed) continue
    if (other.tier === 'node')
      assert.ok(
        other.state !== 'ready' || count(attempts, other, 'left', 'uninformed') > 0,
        'upstreams are last',
      )
    else
      assert.ok(!isUp(other) && other.state !== 'busy' && nowMs >= other.sinceMs + 400, 'the node is spared')
  }
}

function checkEnd({ end, nowMs, served, sources, attempts }: Trace, isRepeatable: boolean): void {
  if (end.kind === 'respond') {
    const { kind, reveals = 0 } = end.attempt.outcome
    return assert.ok(kind === 'answer' && reveals <= served, 'P3: no later block is revealed')
  }
  const has = (...kinds: Outcome['kind'][]): boolean => count(attempts, undefined, ...kinds) > 0
  const unheard = sources.filter((one) => count(attempts, one, 'lacks', 'partial', 'tentative') === 0)
  if (end.kind === 'missing') {
    const hasNodeError = sources.some((one) => one.tier === 'node' && count(attempts, one, 'lacks') > 0)
    const isExcused = (one: Source): boolean => {
      const { tier, state, hasMore } = one
      const lacksHead = state === 'lagging' || state === 'behind'
      const isAsked = state === 'behind' || attempts.some(({ source }) => source.id === one.id)
      if (tier === 'replica' || hasMore === 'surely' || (hasMore && !(lacksHead && isAsked))) return false
      return (
        has('tentative') ||
        (tier === 'node' && (lacksHead ? has('partial') || hasNodeError : hasNodeError && state !== 'ready'))
      )
    }
    return assert.ok(unheard.every(isExcused), 'P4: absence needs every source')
  }
  if (!isRepeatable && has('lost', 'left')) return assert.equal(end.kind, 'timeout', 'callers must not retry')
  assert.ok(end.kind !== 'timeout' || nowMs >= UNTIL_MS, 'a request has all of its time')
  const isHeldBack = sources.some(
    (one) => one.state === 'busy' || (one.tier === 'replica' && count(attempts, one, 'left') > 0),
  )
  if (isHeldBack || has('answer', 'tentative', 'inFlight', 'deferred')) return
  assert.ok(
    !sources.some((one) => isUp(one) && one.outcome.kind === 'answer'),
    'P9: a working source is used',
  )
  const isRestarting = unheard.some(
    (one) => !isUp(one) && (one.tier === 'replica' || !has('lacks', 'partial')),
  )
  assert.ok(!isRestarting || nowMs >= 5_000, 'P9: a restart is waited for')
}

/** The states and outcomes that each tier can have. */
const TIERS = {
  replica: [
    ['ready', 'busy', 'silent', 'behind', 'down'],
    ['left', 'lost'],
  ],
  node: [
    ['ready', 'lagging', 'silent', 'behind', 'down'],
    ['left', 'uninformed', 'lost', 'tentative', 'partial'],
  ],
  upstream: [['ready'], []],
} as const

function outcomesOf({ tier }: Source): Outcome[] {
  const kinds = ['answer', 'lacks', 'deferred', 'refused', 'inFlight', ...TIERS[tier][1]] as const
  return [...kinds.map((kind) => ({ kind })), { kind: 'answer', reveals: 2 }]
}

/** Checks a case with every outcome of each `open` source. Those of a source that is never asked make no difference. */
function explore(given: Case, open: readonly Source[], ends: string[]): void {
  let trace: Trace
  try {
    trace = run(given)
    checkEnd(trace, given.isRepeatable === true)
  } catch (error) {
    assert.fail(`${(error as Error).message}: ${JSON.stringify(given)}`)
  }
  ends.push(trace.end.kind)
  const asked = [...new Set(trace.asked)].flatMap((id) => open.filter((one) => one.id === id))
  for (const [i, next] of asked.entries())
    for (const outcome of outcomesOf(next).slice(1)) {
      const sources = given.sources.map((one) => (one.id === next.id ? { ...one, outcome } : one))
      explore(
        { ...given, sources },
        open.filter((one) => !asked.slice(0, i + 1).includes(one)),
        ends,
      )
    }
}

for (const tiers of [
  ['replica', 'replica', 'node'],
  ['replica', 'node', 'upstream'],
  ['replica', 'node', 'node'],
  ['node', 'node', 'upstream'],
  ['node', 'upstream', 'upstream'],
] as const)
  test(`plan keeps its promises for every state and outcome of: ${tiers.join(', ')}`, (t) => {
    const [as = [], bs = [], cs = []] = tiers.map((tier) =>
      TIERS[tier][0].map((state) =>
        source(tier, state, 'answer', tier === 'node' ? { hedgeAfterMs: 250 } : {}),
      ),
    )
    // Only reads go to replicas.
    const kinds = tiers[0] === 'replica' ? [true] : [true, false]
    const modes = kinds.flatMap((isRepeatable) => [true, false].map((heals) => ({ isRepeatable, heals })))
    const ends = [] as string[]
    if (tiers[1] === 'node' && tiers[2] === 'node')
      cs.push(
        ...cs.flatMap((one) => (['surely', 'perhaps'] as const).map((hasMore) => ({ ...one, hasMore }))),
      )
    for (const sources of as.flatMap((a) => bs.flatMap((b) => cs.map((c) => [a, b, c]))))
      for (const mode of modes) explore({ sources, ...mode }, sources, ends)
    assert.equal(new Set(ends).size, 4)
    t.diagnostic(`${ends.length} distinct cases`)
  })

const away = (tier: Tier, state: Source['state']) => source(tier, state, 'answer', { sinceMs: LONG_AGO })
const ready = (tier: Tier, kind: Outcome['kind'] = 'answer') => source(tier, 'ready', kind)
const lagging = (kind: Outcome['kind']) => source('node', 'lagging', kind, { sinceMs: LONG_AGO })
const awaiting = (what: NonNullable<View['awaited']>['what'], sinceMs: number): Case => ({
  sources: [],
  view: { awaited: { what, sinceMs } },
})

/** How a request ends, or which tier answers it, and after how many milliseconds. */
const CASES: Readonly<Record<string, readonly [Case | Scripted[], string, number]>> = {
  'an archive replica that has just fallen behind': [
    [source('replica', 'behind', 'answer'), ready('node')],
    'node',
    400,
  ],
  'an archive replica that stays behind': [[away('replica', 'behind'), ready('node')], 'node', 0],
  'the same, beside a pruned node': [[away('replica', 'behind'), ready('node', 'lacks')], 'unavailable', 0],
  'a node that stays silent': [[away('node', 'silent'), ready('upstream')], 'upstream', 0],
  'a node that stays down': [[away('node', 'down')], 'unavailable', 0],
  'a silent node that is optional': [[{ ...away('node', 'silent'), isOptional: true }], 'missing', 0],
  'a running node that loses the call, before an upstream': [
    [ready('node', 'lost'), ready('upstream')],
    'upstream',
    0,
  ],
  'a node on another branch': [[ready('node', 'left'), ready('upstream')], 'upstream', 0],
  'pruned state beside a node that stays behind': [
    [ready('node', 'lacks'), lagging('uninformed')],
    'missing',
    0,
  ],
  'incomplete logs beside a node that stays behind': [
    [ready('node', 'partial'), lagging('uninformed')],
    'missing',
    0,
  ],
  'pruned state beside a node that has just fallen behind': [
    [ready('node', 'lacks'), source('node', 'lagging', 'uninformed')],
    'missing',
    500,
  ],
  'pruned state beside a node that is behind and hangs': [
    [ready('node', 'lacks'), lagging('inFlight')],
    'missing',
    500,
  ],
  'only a node that stays behind': [[away('node', 'down'), lagging('uninformed')], 'unavailable', 0],
  'only a node that has just fallen behind': [
    [source('node', 'lagging', 'uninformed')],
    'unavailable',
    5_000,
  ],
  'an unknown transaction while a node with a longer index is down': [
    [ready('node', 'tentative'), { ...away('node', 'down'), hasMore: 'perhaps' }],
    'unavailable',
    0,
  ],
  'an unknown transaction beside a node with a longer index': [
    [ready('node', 'tentative'), { ...ready('node'), hasMore: 'perhaps' }],
    'node',
    0,
  ],
  'an unknown transaction beside a syncing node': [
    [ready('node', 'tentative'), source('node', 'lagging', 'inFlight')],
    'missing',
    0,
  ],
  'an upstream that is a block behind': [[ready('upstream', 'deferred'), ready('upstream')], 'upstream', 500],
  'a slow node with a light call': [
    [{ ...ready('node', 'inFlight'), hedgeAfterMs: 250 }, ready('node')],
    'node',
    250,
  ],
  'a slow node with a heavy call': [[ready('node', 'inFlight'), ready('node')], 'timeout', UNTIL_MS],
  'a running node that loses the call': [[ready('node', 'lost')], 'unavailable', 200],
  'a request that has stalled two replicas': [
    { sources: [ready('replica'), ready('node')], view: { stalled: ['a', 'b'] } },
    'timeout',
    UNTIL_MS,
  ],
  'a request that has stalled them twice each': [
    { sources: [ready('node')], view: { stalled: ['a', 'b', 'a', 'b'] } },
    'unavailable',
    0,
  ],
  'a gateway that has just started': [awaiting('firstHead', 0), 'unavailable', 5_000],
  'a gateway that has long had no head': [awaiting('firstHead', LONG_AGO), 'unavailable', 500],
  'a block that a node has': [awaiting('knownBlock', 0), 'timeout', UNTIL_MS],
  'a block that nobody has': [awaiting('unknownBlock', 0), 'unavailable', 500],
}

for (const [name, [given, ...expected]] of Object.entries(CASES))
  test(`plan with ${name}: ${expected[0]} after ${expected[1]} ms`, () => {
    const { end, nowMs } = run(Array.isArray(given) ? { sources: given } : given)
    assert.deepEqual([end.kind === 'respond' ? end.attempt.source.tier : end.kind, nowMs], expected)
  })
