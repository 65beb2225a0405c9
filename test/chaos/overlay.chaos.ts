/** Chaos test of gossip: sixty real members join, broadcast, lie, pause and die. Times are reported, not judged. */
import { setTimeout as sleep } from 'node:timers/promises'
import { messageOf } from '#lib/fault.ts'
import { scaled, waitFor } from '#test/support/wait.ts'
import { wholeFlag, wordFlag } from '#tools/flags.ts'
import type { Fire } from './chaos.ts'
import { Remote } from './gossip/remote.ts'

const WAIT_MS = 40_000
const TREND_MS = 12_000

interface Stage {
  readonly living: [Remote, Remote, ...Remote[]]
  readonly host: string
  readonly facts: number
  /** Records a measurement, and a violation if it exceeds `most`. */
  note(name: string, value: number, most?: number): void
}

export const fire: Fire = {
  name: 'gossip',
  summary:
    'gossip members join at once, broadcast facts, vote falsely and pause; then a third of them are killed',
  flags: ['members', 'host'],
  async run({ quick, flags, say }) {
    const members = wholeFlag(flags, 'members', quick ? 20 : 60, 9)
    const host = wordFlag(flags, 'host', ['127.0.0.1', '[::1]']) ?? '127.0.0.1'
    const [counts, violations, all] = [{} as Record<string, number>, [] as string[], [] as Remote[]]
    const note: Stage['note'] = (name, value, most = Number.POSITIVE_INFINITY) => {
      counts[name] = Number(value.toFixed(3))
      say(`${name}: ${counts[name]}`)
      if (!(value <= most)) violations.push(`${name} is ${counts[name]}, above ${most}`)
    }
    const killAll = (): void => all.forEach(({ child }) => child.kill('SIGKILL'))
    process.once('exit', killAll) // a paused process does not notice that its parent has exited
    try {
      for (let n = 0; n < members; n++) await (all[n] = new Remote(n)).order('loaded')
      const stage: Stage = { living: [...all] as Stage['living'], host, facts: quick ? 20 : 300, note }
      for (const scene of [join, trends, facts, votes, away, killThird]) await scene(stage)
    } catch (thrown) {
      violations.push(messageOf(thrown))
    } finally {
      killAll()
    }
    return { verdict: `${members} processes on ${host}`, violations, counts }
  },
}

async function join({ living, host, note }: Stage): Promise<void> {
  const [first, ...others] = living
  first.address = await first.order('listen', host, [])
  for (const one of others) one.address = await one.order('listen', host, [first.address])
  note('joinedMs', await untilAgreed(living))
  await sleep(3_000)
}

/**
 * Compares the bytes sent to spread trends with a full push, which sends the whole table to every neighbour
 * each second. All frames count, including keep-alives.
 */
async function trends({ living, note }: Stage): Promise<void> {
  const before = await reportsOf(living)
  const over = sleep(TREND_MS).then(() => reportsOf(living))
  const agreed = timeUntil('all trends', () => living.every(({ view }) => view.trends === living.length))
  await Promise.all(living.map((one) => one.order('trend')))
  note('trendsAgreedMs', await agreed)
  const after = await over
  const grown = (of: 'sentBytes' | 'cpuMs'): number =>
    sum(after.map((one) => one[of])) - sum(before.map((one) => one[of]))
  const pushed = sum(
    after.map(({ tableBytes, neighbours }) => (tableBytes * neighbours.length * TREND_MS) / 1_000),
  )
  note('bytesOfFullPush', grown('sentBytes') / pushed, living.length >= 60 ? 1 / 20 : 1)
  note('bytesPerMemberAndSecond', (1_000 * grown('sentBytes')) / TREND_MS / living.length)
  note('percentOfACorePerMember', (100 * grown('cpuMs')) / TREND_MS / living.length)
  note(
    'differentRankings',
    new Set(await Promise.all(living.map((one) => one.order('trending')))).size - 1,
    0,
  )
}

/**
 * Measures broadcast latency. Members take turns publishing a soft setting; its latency is the time until the
 * last member has it.
 */
async function facts({ living, facts, note }: Stage): Promise<void> {
  const toldMs: number[] = []
  for (let i = 0; i < facts; i++) {
    toldMs.push(await (living[i % living.length] as Remote).order('set', `fact ${i}`))
    await sleep(150)
  }
  await sleep(1_000)
  const reports = await reportsOf(living)
  const times = toldMs
    .map(
      (atMs, i) =>
        Math.max(
          ...reports.map(({ settingsAtMs }) => settingsAtMs[`fact ${i}`] ?? Number.POSITIVE_INFINITY),
        ) - atMs,
    )
    .sort((a, b) => a - b)
  note('factMedianMs', times[facts / 2] as number)
  // The bound only checks for delivery: a setting that never arrives has an infinite delay.
  note('factP99Ms', times[Math.ceil(0.99 * facts) - 1] as number, scaled(WAIT_MS))
  note('factMostMs', times.at(-1) as number)
  note(
    'withoutLastSetting',
    reports.filter(({ settingsAtMs }) => !(`fact ${facts - 1}` in settingsAtMs)).length,
    0,
  )
}

async function votes({ living, note }: Stage): Promise<void> {
  const [{ address }, ...others] = living
  for (let i = 0; i < 8; i++) await Promise.all([others[0].order('vote', address), sleep(250)])
  note('evictedByOneLiar', accusedAmong(living), 0)
  const evicted = timeUntil('the verdict', () => others.every(({ view }) => view.failing.includes(address)))
  await Promise.all(others.slice(0, 3).map((one) => one.order('vote', address)))
  note('evictedByThreeMs', await evicted)
}

async function away({ living, note }: Stage): Promise<void> {
  const [first, sleeper] = living
  const before = await sleeper.order('report')
  const others = living.filter((one) => one !== sleeper)
  sleeper.order('sleep').catch(() => {}) // a later command fails if the process has exited
  const isUnlinked = async () =>
    (await reportsOf(others)).every(({ neighbours }) => !neighbours.includes(sleeper.address))
  note('pausedUnlinkedMs', await timeUntil('new links', isUnlinked))
  await untilAgreed(others)
  await first.order('set', 'meanwhile')
  await sleep(1_500)
  sleeper.child.kill('SIGCONT')
  const isLevel = async () =>
    'meanwhile' in (await sleeper.order('report')).settingsAtMs && living.every((one) => one.sees(living))
  note('levelAfterAnHourMs', await timeUntil('the paused member to catch up', isLevel))
  note('copiesOtherThanOne', Math.abs((await sleeper.order('report')).copies - before.copies - 1), 0)
}

/** Kills a third of the members, including the contact through which all others joined. */
async function killThird({ living: all, note }: Stage): Promise<void> {
  const living = all.filter(({ n }) => n % 3 !== 0)
  for (const one of all) one.accused.clear()
  for (const one of all) if (!living.includes(one)) one.child.kill('SIGKILL')
  note('healedMs', await timeUntil('the gossip network to heal', () => isHealed(living)))
  // Query only after the repair, which on two cores leaves the caller too little time to collect all
  // responses.
  const { holders, sum: load } = await all[1].order('query', 3)
  note(
    'holdersMissed',
    living.filter(({ n, address }) => (n % 2 === 0 && n > 3) !== holders.includes(address)).length,
    0,
  )
  note('sumStatedError', load?.error ?? Number.NaN)
  note('sumTrueError', Math.abs(sum(living.map(({ n }) => n)) - (load?.value ?? Number.NaN)), load?.error)
  await sleep(3_000)
  note('aliveCalledDead', accusedAmong(living), 0)
}

/**
 * Returns true if every survivor has detected the dead members, and symmetric links connect all survivors.
 */
async function isHealed(living: readonly Remote[]): Promise<boolean> {
  if (!living.every((one) => one.sees(living))) return false
  const reports = await reportsOf(living)
  const links = new Map(living.map(({ address }, i) => [address, reports[i]?.neighbours ?? []]))
  const reached = new Set([living[0]?.address ?? ''])
  for (const address of reached)
    for (const peer of links.get(address) ?? []) {
      if (!links.get(peer)?.includes(address)) return false
      reached.add(peer)
    }
  return reached.size === living.length
}

function accusedAmong(living: readonly Remote[]): number {
  return living.filter(({ address }) => living.some(({ accused }) => accused.has(address))).length
}

function untilAgreed(living: readonly Remote[]): Promise<number> {
  return timeUntil('all members to agree on who is alive', () => living.every((one) => one.sees(living)))
}

async function timeUntil(what: string, holds: () => boolean | Promise<boolean>): Promise<number> {
  const startMs = performance.now()
  await waitFor(what, WAIT_MS, async () => (await holds()) || undefined)
  return Math.round(performance.now() - startMs)
}

function reportsOf(living: readonly Remote[]) {
  return Promise.all(living.map((one) => one.order('report')))
}

function sum(values: readonly number[]): number {
  return values.reduce((all, value) => all + value, 0)
}
