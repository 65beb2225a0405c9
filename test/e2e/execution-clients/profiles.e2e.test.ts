/**
 * Clusters beside every known node profile, and beside random ones. There are only two acceptable outcomes, and
 * `drover doctor` must predict which: the cluster follows its node through reorgs without a failed read, or it is
 * refused at the start with a remedy. In neither case may it keep repeating calls that the node refuses.
 *
 * `DROVER_TEST_SEEDS=FIRST-LAST` runs only the random profiles of those seeds.
 */
import assert from 'node:assert/strict'
import test, { type TestContext } from 'node:test'
import { inspect } from 'node:util'
import type { ExitResult } from '#test/support/drover-process.ts'
import { needs } from '#test/support/prerequisites.ts'
import { sized } from '#test/support/size.ts'
import { scaled } from '#test/support/wait.ts'
import { followThroughReorgs, RIG } from './follow.ts'
import { type Profile, PROFILES, refusalOf } from './profiles.ts'
import { type ProfileProxy, startProfileProxy } from './proxy.ts'
import { randomProfile } from './random-profile.ts'
import { assertRefused, runDoctor } from './refusal.ts'
import { startProxyRig } from './reth-rig.ts'

/** The known profiles that cannot work, with the flags that the refusal must name. All others must be followed. */
const REMEDIES: Partial<Record<keyof typeof PROFILES, readonly string[]>> = {
  'reth --http': ['--rpc.eth-proof-window', '--http.api'],
  erigon: ['--witness.cache.head-capture', '--prune.include-commitment-history'],
  'erigon --http.api with debug': ['--witness.cache.head-capture', '--prune.include-commitment-history'],
}
/** Clusters that run at once, and share the work of building blocks. */
const GROUP_SIZE = 3
/**
 * Bounds on refused calls, as a start and a rate. Probes repeat with backoff, so a slow run has a few more. A
 * loop without backoff makes tens of calls per second.
 */
const NOT_OFFERED_MAX = { perMethod: 12, perSecond: 0.2 }
const OUT_OF_REACH_MAX = { start: 150, perRead: 3, perSecond: 2 }

interface Case {
  readonly name: string
  readonly profile: Profile
  /** Undefined for a random profile, which may end either way. */
  readonly expected?: 'followed' | readonly string[]
}

const SEEDS = process.env['DROVER_TEST_SEEDS']
const [firstSeed = 0, lastSeed = firstSeed] = (SEEDS ?? sized('25-29', '1-30')).split('-').map(Number)
assert.ok(firstSeed <= lastSeed, `DROVER_TEST_SEEDS must be a number or a range such as 1-40, not ${SEEDS}`)
const CASES: readonly Case[] = [
  ...Object.entries(SEEDS === undefined ? PROFILES : {}).map(
    ([name, profile]) =>
      ({ name, profile, expected: REMEDIES[name as keyof typeof PROFILES] ?? 'followed' }) as Case,
  ),
  ...Array.from({ length: lastSeed - firstSeed + 1 }, (_, i) => ({
    name: `the random profile of seed ${firstSeed + i}`,
    profile: randomProfile(firstSeed + i),
  })),
]

test('each node profile is followed through reorgs, or refused at the start with a remedy', {
  ...needs('geth'),
  timeout: scaled(60_000 * (CASES.length + 2)),
}, async (t) => {
  await using stack = new AsyncDisposableStack()
  const rig = await startProxyRig({ ...RIG, seed: 'profiles' })
  stack.defer(rig.stop)
  const group: Accepted[] = []
  for (const one of CASES) {
    const proxy = await startProfileProxy(rig.client.node, one.profile, rig.enodeWithoutSnap)
    stack.defer(proxy.stop)
    const doctor = await runDoctor(proxy.url)
    if (doctor.code === 0) group.push({ ...one, proxy })
    else await t.test(`${one.name} is refused`, () => describing(one, () => checkRefused(one, proxy, doctor)))
    if (group.length === GROUP_SIZE || (one === CASES.at(-1) && group.length > 0))
      await checkFollowed(t, rig, group.splice(0))
  }
})

interface Accepted extends Case {
  readonly proxy: ProfileProxy
}

async function checkRefused({ expected }: Case, proxy: ProfileProxy, doctor: ExitResult): Promise<void> {
  assert.notEqual(expected, 'followed', doctor.output)
  await assertRefused(proxy.url, doctor, Array.isArray(expected) ? expected : [])
}

async function checkFollowed(
  t: TestContext,
  rig: Awaited<ReturnType<typeof startProxyRig>>,
  group: readonly Accepted[],
): Promise<void> {
  const startedMs = performance.now()
  const outcomes = await followThroughReorgs(
    rig,
    group.map(({ profile, proxy }) => ({
      client: proxy.url,
      isOffered: (method) => refusalOf(profile, method) === undefined,
      // Without a source the state stays cold, and the replica must not keep asking for one.
      replicaOptions: profile.servesSnap ? [] : ['--state=sync'],
    })),
  )
  const seconds = (performance.now() - startedMs) / 1_000
  for (const [i, one] of group.entries())
    await t.test(`${one.name} is followed`, (part) =>
      describing(one, () => {
        assert.ok(!Array.isArray(one.expected), 'drover doctor accepts a node that cannot work')
        const outcome = outcomes[i]
        if (outcome?.status !== 'fulfilled') throw outcome?.reason
        part.diagnostic(
          `${outcome.value.summary}; ${checkRefusedCalls(one.proxy, outcome.value.count, seconds)}`,
        )
      }),
    )
}

/** Asserts that refused calls stay within their bounds, and returns a summary. */
function checkRefusedCalls(
  { calls, notOffered, outOfReach }: ProfileProxy,
  reads: number,
  seconds: number,
): string {
  const total = (counts: ReadonlyMap<string, number>): number =>
    [...counts.values()].reduce((a, b) => a + b, 0)
  for (const [method, count] of notOffered)
    assert.ok(
      count <= NOT_OFFERED_MAX.perMethod + NOT_OFFERED_MAX.perSecond * seconds,
      `${method} is not offered, but was called ${count} times in ${seconds.toFixed(0)} s`,
    )
  const { start, perRead, perSecond } = OUT_OF_REACH_MAX
  assert.ok(total(outOfReach) <= start + perRead * reads + perSecond * seconds, inspect(outOfReach))
  return `${total(calls)} calls, ${total(notOffered)} not offered, ${total(outOfReach)} out of reach`
}

/** Adds the profile to the error of a failed check, because a random one is known only by its seed. */
async function describing({ profile, expected }: Case, check: () => unknown): Promise<void> {
  try {
    await check()
  } catch (error) {
    if (expected !== undefined) throw error
    const shown = inspect(profile, { depth: 4, breakLength: 400 })
    throw new Error(`${String(error)}\n${shown}`)
  }
}
