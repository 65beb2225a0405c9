/** Test cases that trigger each cluster state that the dashboard can report, with real processes. */
import { rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { fetchStatus } from '#service/dashboard/gateway-status.ts'
import { feedOpener } from '#service/runtime/feed.ts'
import type { Verdict } from '#cluster/status/contract.ts'
import { IDLE_ACCOUNT } from './rig.ts'
import { NO_SECURITY } from '#test/support/cluster.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { result } from '#test/support/json-rpc.ts'
import { waitFor } from '#test/support/wait.ts'
import { TIMEOUT_MS, type VerdictFixture, TRIM_SECRET } from './fixture.ts'

/** More code than EIP-170 allows. */
const DEPLOYS_28_KB = '0x6170005ff3'
const BLOCKS_MISSED = 600
/** The dashboard may never show a smaller lag. In that case the replica is made to miss blocks again. */
const BLOCKS_BEHIND_MIN = 100
const TRIES_MAX = 5
const THROTTLE = { runsMs: 30, pausesMs: 170 }
const MAINTENANCE_MS = 1_000
const HEALTHY = /^Healthy$/
const OLD_BLOCK = /^Reads are served at block [\d,]+/

export interface VerdictCase {
  /** The verdict to wait for before the case starts. Default: the healthy verdict. */
  readonly after?: RegExp
  /** Injects the fault, and resolves once it is in effect. */
  readonly begin: () => unknown
  readonly end?: () => unknown
  readonly title: RegExp
  readonly effect?: RegExp
  /**
   * True if `drover status` cannot be compared: no gateway responds, the gateway cannot see the state, or the
   * state passes quickly.
   */
  readonly isDashboardOnly?: boolean
}

type VerdictCases = Readonly<Record<string, VerdictCase>>

/** Returns the cases, in the order in which they must run. */
export function verdictCases(fixture: VerdictFixture): VerdictCases {
  return {
    ...outages(fixture),
    ...shortages(fixture),
    ...stalledHead(fixture),
    ...backlogs(fixture),
    ...permanentFailures(fixture),
  }
}

/**
 * Runs one case: injects its fault, waits for the verdict, and removes the fault.
 *
 * @param seen runs while the state lasts
 */
export async function runVerdictCase(
  verdictCase: VerdictCase,
  { page }: VerdictFixture,
  seen: (verdict: Verdict) => unknown,
): Promise<void> {
  await page.waitForVerdict(verdictCase.after ?? HEALTHY)
  try {
    await verdictCase.begin()
    const verdict = await page.waitForVerdict(verdictCase.title, verdictCase.effect ?? /./)
    await seen(verdict)
  } finally {
    await verdictCase.end?.()
  }
}

function outages(fixture: VerdictFixture): VerdictCases {
  const { cluster, miner, anvil } = fixture
  const { r1, r2, r3, gateway } = membersOf(fixture)
  const signalClient = (signal: NodeJS.Signals) => () => process.kill(anvil.pid as number, signal)
  const twoServing = /2 of 3 replicas are serving\.$/
  return {
    'the gateway is paused': { ...pause(gateway), title: /^No gateway has reported$/, isDashboardOnly: true },
    'the gateway is killed': { ...kill(gateway), title: /^Gateway is down$/, isDashboardOnly: true },
    'a replica is paused': { ...pause(r2), title: /^Replica r2 is down$/, effect: twoServing },
    'a replica is killed': { ...kill(r2), title: /^Replica r2 is down$/, effect: twoServing },
    'all replicas are paused': { ...pause(r1, r2, r3), title: /^No replica is available$/ },
    'one of two masters is killed': {
      ...kill(cluster.master),
      title: /^Master m1 is down$/,
      effect: /Another master/,
    },
    'all masters are paused': {
      ...pause(...cluster.masters),
      title: /^All masters are down$/,
      effect: OLD_BLOCK,
    },
    'the feed host is killed': { ...kill(cluster.feed), title: /^Feed stalled$/, effect: OLD_BLOCK },
    'the node is paused': {
      begin: signalClient('SIGSTOP'),
      end: signalClient('SIGCONT'),
      title: /^Node is down$/,
      effect: OLD_BLOCK,
    },
    'the node has no new block': {
      begin: () => miner.stop().then(() => anvil.mine()),
      end: () => miner.start(),
      title: /^Chain stalled$/,
      effect: OLD_BLOCK,
    },
  }
}

function shortages(fixture: VerdictFixture): VerdictCases {
  const { cluster, disk, dir } = fixture
  const { r1, r2 } = membersOf(fixture)
  const atWork = join(dir, 'at-work')
  let maintenance: Promise<unknown> | undefined
  return {
    ...(disk !== undefined && {
      'the disk of a replica is full': {
        async begin() {
          disk.fill()
          await waitForLog(r1, 'store/disk-low') // the store has spare capacity of its own for a while
        },
        end: () => disk.empty(),
        title: /^r1: the disk is full$/,
      },
    }),
    'a replica has too little memory': {
      ...restart(r2, [...r2.args, '--max-memory', '128MiB']),
      title: /^r2: memory is low$/,
      effect: /^Delaying new requests/,
    },
    'maintenance takes longer than announced': {
      async begin() {
        writeFileSync(atWork, '')
        maintenance = DroverProcess.run(
          ...['maintain', '--master', cluster.operators[0] as string, '--force'],
          ...['--alert-after', `${MAINTENANCE_MS}ms`],
          ...['--', 'sh', '-c', 'while [ -e "$0" ]; do sleep 0.1; done', atWork],
        )
        await waitForLog(cluster.master, 'maintenance started')
      },
      async end() {
        rmSync(atWork)
        await maintenance
      },
      title: /^m1 and m2: maintenance .* longer than announced$/,
    },
  }
}

/**
 * Stalls the served head: one replica of three is not a majority, and this gateway has no master to confirm
 * its head.
 */
function stalledHead(fixture: VerdictFixture): VerdictCases {
  const { r2, r3, gateway } = membersOf(fixture)
  const withoutMasters = restart(gateway, gateway.args.toSpliced(gateway.args.indexOf('--masters'), 2))
  const two = pause(r2, r3)
  return {
    'too few replicas confirm a new head': {
      async begin() {
        await withoutMasters.begin()
        await waitFor('all replicas to be routable', TIMEOUT_MS, async () => {
          const { replicas } = await fetchStatus(fixture.cluster.gateway.url)
          return replicas.every(({ routable }) => routable) || undefined
        })
        two.begin()
        await fixture.anvil.mine()
      },
      async end() {
        two.end()
        await withoutMasters.end()
      },
      title: /^gateway: the served head is stalled/,
      effect: OLD_BLOCK,
      isDashboardOnly: true,
    },
  }
}

function backlogs(fixture: VerdictFixture): VerdictCases {
  const { cluster, anvil } = fixture
  const masters = pause(...cluster.masters)
  const r2 = pause(membersOf(fixture).r2)
  // At full speed the replica could catch up between two dashboard updates.
  const slowR2 = throttle(membersOf(fixture).r2)
  const mine = () => anvil.rpc('anvil_mine', `0x${BLOCKS_MISSED.toString(16)}`)
  const published = () =>
    waitFor('the masters to publish all blocks', TIMEOUT_MS, async () => {
      const mined = Number(await anvil.rpc('eth_blockNumber'))
      return mined - Number(await result(cluster.gateway.url, 'eth_blockNumber')) < 3 || undefined
    })
  const lagOfR2 = () =>
    waitFor('r2 to reconnect', TIMEOUT_MS, async () => {
      const { head, replicas } = await fetchStatus(cluster.gateway.url)
      const line = replicas[1]
      if (line === undefined || line.phase === 'unreachable') return undefined
      return (head?.number ?? 0) - (line.head ?? 0)
    })
  return {
    'the masters have missed many blocks': {
      async begin() {
        masters.begin()
        r2.begin()
        await mine()
        masters.end()
      },
      end: published,
      title: /^Masters are catching up/,
      effect: /The node is [\d,]+ blocks? ahead/,
      isDashboardOnly: true,
    },
    'a replica has missed many blocks': {
      async begin() {
        slowR2.begin()
        for (let tries = 1; tries < TRIES_MAX && (await lagOfR2()) < BLOCKS_BEHIND_MIN; tries++) {
          slowR2.end()
          r2.begin()
          await mine()
          await published()
          slowR2.begin()
        }
      },
      end: slowR2.end,
      after: /^Replica r2 is down$/,
      title: /^Replica r2 is catching up/,
      isDashboardOnly: true,
    },
  }
}

/** Returns the cases that the cluster does not recover from, in order of increasing severity. */
function permanentFailures({ cluster, anvil }: VerdictFixture): VerdictCases {
  const short = /^r1, r2 and r3: feed retention is low$/
  const rejected = /^m1 and m2: a master has stopped at a block that no source proves$/
  return {
    'the feed has dropped its older half': {
      async begin() {
        const chainId = Number(await anvil.rpc('eth_chainId'))
        const rights = { chainId, mayCreate: false, trimSecret: TRIM_SECRET }
        const log = await feedOpener(cluster.feedAddress, NO_SECURITY, rights)()
        await log.trim(Math.floor((await log.bounds()).next / 2))
        await log.close()
      },
      title: short,
    },
    'a block breaks the rules of the chain': {
      async begin() {
        await anvil.rpc('eth_sendTransaction', { from: IDLE_ACCOUNT, data: DEPLOYS_28_KB, gas: '0x989680' })
        await anvil.mine()
      },
      after: short,
      title: rejected,
      effect: /keeps retrying\. Reads are served at block [\d,]+/,
    },
    'the node is killed': {
      after: rejected,
      begin: () => anvil.stop(),
      title: /^Node is down$/,
      effect: OLD_BLOCK,
    },
  }
}

function membersOf({ cluster }: VerdictFixture) {
  const replica = (at: number) => cluster.replicas[at]?.process as DroverProcess
  return { r1: replica(0), r2: replica(1), r3: replica(2), gateway: cluster.gateway.process }
}

function kill(member: DroverProcess) {
  return { begin: () => member.kill('SIGKILL'), end: () => member.start(TIMEOUT_MS) }
}

function pause(...members: readonly DroverProcess[]) {
  return {
    begin: () => members.forEach((each) => each.signal('SIGSTOP')),
    end: () => members.forEach((each) => each.signal('SIGCONT')),
  }
}

/** Throttles a member to a small share of the time, with pauses too short for it to count as down. */
function throttle(member: DroverProcess) {
  let timer: NodeJS.Timeout | undefined
  const run = (): void => {
    member.signal('SIGCONT')
    timer = setTimeout(() => {
      member.signal('SIGSTOP')
      timer = setTimeout(run, THROTTLE.pausesMs)
    }, THROTTLE.runsMs)
  }
  return {
    begin: run,
    end() {
      clearTimeout(timer)
      member.signal('SIGCONT')
    },
  }
}

/** Runs a member with different arguments for one case. */
function restart(member: DroverProcess, args: readonly string[]) {
  const other = new DroverProcess(...args)
  return {
    begin: () => member.stop().then(() => other.start(TIMEOUT_MS)),
    end: () => other.stop().then(() => member.start(TIMEOUT_MS)),
  }
}

function waitForLog(member: DroverProcess, text: string): Promise<true> {
  return waitFor(`"${text}" in the log`, TIMEOUT_MS, () => member.log.includes(text) || undefined)
}
