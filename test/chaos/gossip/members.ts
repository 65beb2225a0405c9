/** Real gossip members join, broadcast, lie, pause and die. Times are reported, not judged. */
import { setTimeout as sleep } from 'node:timers/promises'
import { scaled, waitFor } from '#test/support/wait.ts'
import type { Context, Violations } from '#test/chaos/chaos.ts'
import { sized } from '#test/support/size.ts'
import { RemoteMember } from './remote.ts'

const HOST = '127.0.0.1'
const WAIT_MS = 40_000
const TREND_MS = 12_000

interface Scene {
  readonly alive: [RemoteMember, RemoteMember, ...RemoteMember[]]
  readonly facts: number
  /** Records a measurement, and a violation if it exceeds `most`. */
  record(name: string, value: number, most?: number): void
}

export async function disturbMembers({ ends, log }: Context): Promise<Violations> {
  const violations = [] as string[]
  const all = [] as RemoteMember[]
  const record: Scene['record'] = (name, value, most = Number.POSITIVE_INFINITY) => {
    log(`${name}: ${Number(value.toFixed(3))}`)
    if (!(value <= most)) violations.push(`${name} is ${value}, above ${most}`)
  }
  const killAll = (): void => all.forEach(({ child }) => child.kill('SIGKILL'))
  process.once('exit', killAll) // a paused process does not notice that its parent has exited
  ends.defer(killAll)
  for (let n = 0; n < sized(20, 60); n++) await (all[n] = new RemoteMember(n)).call('loaded')
  const scene: Scene = { alive: [...all] as Scene['alive'], facts: sized(20, 300), record }
  for (const step of [join, trends, facts, votes, pauseMember, killThird]) await step(scene)
  return violations
}

async function join({ alive, record }: Scene): Promise<void> {
  const [first, ...others] = alive
  first.address = await first.call('listen', HOST, [])
  for (const one of others) one.address = await one.call('listen', HOST, [first.address])
  record('joinedMs', await untilAgreed(alive))
  await sleep(3_000)
}

/**
 * Compares the bytes sent to spread trends with a full push, which sends the whole table to every neighbour
 * each second. All frames count, including keep-alives.
 */
async function trends({ alive, record }: Scene): Promise<void> {
  const before = await reportsOf(alive)
  const over = sleep(TREND_MS).then(() => reportsOf(alive))
  const agreed = timeUntil('all trends', () => alive.every(({ view }) => view.trends === alive.length))
  await Promise.all(alive.map((one) => one.call('trend')))
  record('trendsAgreedMs', await agreed)
  const after = await over
  const grown = (of: 'sentBytes' | 'cpuMs'): number =>
    sum(after.map((one) => one[of])) - sum(before.map((one) => one[of]))
  const pushed = sum(
    after.map(({ tableBytes, neighbours }) => (tableBytes * neighbours.length * TREND_MS) / 1_000),
  )
  record('bytesOfFullPush', grown('sentBytes') / pushed, alive.length >= 60 ? 1 / 20 : 1)
  record('bytesPerMemberAndSecond', (1_000 * grown('sentBytes')) / TREND_MS / alive.length)
  record('percentOfACorePerMember', (100 * grown('cpuMs')) / TREND_MS / alive.length)
  record(
    'differentRankings',
    new Set(await Promise.all(alive.map((one) => one.call('trending')))).size - 1,
    0,
  )
}

/**
 * Measures broadcast latency. Members take turns publishing a gossip setting; its latency is the time until the
 * last member has it.
 */
async function facts({ alive, facts, record }: Scene): Promise<void> {
  const sentAtMs: number[] = []
  for (let i = 0; i < facts; i++) {
    sentAtMs.push(await (alive[i % alive.length] as RemoteMember).call('set', `fact ${i}`))
    await sleep(150)
  }
  await sleep(1_000)
  const reports = await reportsOf(alive)
  const times = sentAtMs
    .map(
      (atMs, i) =>
        Math.max(
          ...reports.map(({ settingsAtMs }) => settingsAtMs[`fact ${i}`] ?? Number.POSITIVE_INFINITY),
        ) - atMs,
    )
    .sort((a, b) => a - b)
  record('factMedianMs', times[facts / 2] as number)
  // The bound only checks for delivery: a setting that never arrives has an infinite delay.
  record('factP99Ms', times[Math.ceil(0.99 * facts) - 1] as number, scaled(WAIT_MS))
  record('factMostMs', times.at(-1) as number)
  record(
    'withoutLastSetting',
    reports.filter(({ settingsAtMs }) => !(`fact ${facts - 1}` in settingsAtMs)).length,
    0,
  )
}

async function votes({ alive, record }: Scene): Promise<void> {
  const [{ address }, ...others] = alive
  for (let i = 0; i < 8; i++) await Promise.all([others[0].call('vote', address), sleep(250)])
  record('evictedByOneLiar', countSuspected(alive), 0)
  const evicted = timeUntil('the verdict', () => others.every(({ view }) => view.failing.includes(address)))
  await Promise.all(others.slice(0, 3).map((one) => one.call('vote', address)))
  record('evictedByThreeMs', await evicted)
}

async function pauseMember({ alive, record }: Scene): Promise<void> {
  const [first, paused] = alive
  const before = await paused.call('report')
  const others = alive.filter((one) => one !== paused)
  paused.call('sleep').catch(() => {}) // a later command fails if the process has exited
  const isUnlinked = async () =>
    (await reportsOf(others)).every(({ neighbours }) => !neighbours.includes(paused.address))
  record('pausedUnlinkedMs', await timeUntil('new links', isUnlinked))
  await untilAgreed(others)
  await first.call('set', 'meanwhile')
  await sleep(1_500)
  paused.child.kill('SIGCONT')
  const isCaughtUp = async () =>
    'meanwhile' in (await paused.call('report')).settingsAtMs && alive.every((one) => one.sees(alive))
  record('levelAfterAnHourMs', await timeUntil('the paused member to catch up', isCaughtUp))
  record('copiesOtherThanOne', Math.abs((await paused.call('report')).copies - before.copies - 1), 0)
}

/** Kills a third of the members, including the contact through which all others joined. */
async function killThird({ alive: all, record }: Scene): Promise<void> {
  const alive = all.filter(({ n }) => n % 3 !== 0)
  for (const one of all) one.suspected.clear()
  for (const one of all) if (!alive.includes(one)) one.child.kill('SIGKILL')
  record('healedMs', await timeUntil('the gossip network to heal', () => isHealed(alive)))
  // Query only after the repair, which on two cores leaves the caller too little time to collect all
  // responses.
  const { holders, sum: load } = await all[1].call('query', 3)
  record(
    'holdersMissed',
    alive.filter(({ n, address }) => (n % 2 === 0 && n > 3) !== holders.includes(address)).length,
    0,
  )
  record('sumStatedError', load?.error ?? Number.NaN)
  record('sumTrueError', Math.abs(sum(alive.map(({ n }) => n)) - (load?.value ?? Number.NaN)), load?.error)
  await sleep(3_000)
  record('aliveCalledDead', countSuspected(alive), 0)
}

/**
 * Returns true if every survivor has detected the dead members, and symmetric links connect all survivors.
 */
async function isHealed(alive: readonly RemoteMember[]): Promise<boolean> {
  if (!alive.every((one) => one.sees(alive))) return false
  const reports = await reportsOf(alive)
  const links = new Map(alive.map(({ address }, i) => [address, reports[i]?.neighbours ?? []]))
  const reached = new Set([alive[0]?.address ?? ''])
  for (const address of reached)
    for (const peer of links.get(address) ?? []) {
      if (!links.get(peer)?.includes(address)) return false
      reached.add(peer)
    }
  return reached.size === alive.length
}

function countSuspected(alive: readonly RemoteMember[]): number {
  return alive.filter(({ address }) => alive.some(({ suspected }) => suspected.has(address))).length
}

function untilAgreed(alive: readonly RemoteMember[]): Promise<number> {
  return timeUntil('all members to agree on who is alive', () => alive.every((one) => one.sees(alive)))
}

async function timeUntil(what: string, holds: () => boolean | Promise<boolean>): Promise<number> {
  const startMs = performance.now()
  await waitFor(what, WAIT_MS, async () => (await holds()) || undefined)
  return Math.round(performance.now() - startMs)
}

function reportsOf(alive: readonly RemoteMember[]) {
  return Promise.all(alive.map((one) => one.call('report')))
}

function sum(values: readonly number[]): number {
  return values.reduce((all, value) => all + value, 0)
}
