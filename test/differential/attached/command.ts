/**
 * The differential test for an attached cluster. It starts a regular geth with a block history, an archive
 * twin of it, and a cluster that is attached to the former. Random requests are compared while new blocks
 * arrive and some are reorged out.
 */
import { type AttachedRig, startAttachedRig } from '#test/e2e/geth/attached/rig.ts'
import { RETH_OR_STAND_IN, startRethRig } from '#test/e2e/execution-clients/reth-rig.ts'
import { RETH_DEVIATIONS } from '#test/differential/reth-deviations.ts'
import { startAttached } from '#test/support/attached-cluster.ts'
import { result } from '#test/support/json-rpc.ts'
import { createAttachedRunner, type AttachedReport } from './run.ts'
import { startStandIn } from './fake-cluster.ts'
import { fetchedKeys, startOnDemand } from './on-demand.ts'
import { startDisruptions, type DisruptionOptions } from './disruptions.ts'

/**
 * The system under test: a cluster attached to the IPC socket, one that also runs state sync, an on-demand
 * replica with a complete one as its peer, a cluster that starts at genesis, or the node itself.
 */
export const SUBJECTS = ['attached', 'state-sync', 'on-demand', 'genesis', 'client'] as const
export type Subject = (typeof SUBJECTS)[number]

export interface AttachedCommand extends DisruptionOptions {
  readonly requests: number
  readonly accounts: number
  readonly history: number
  /** How many blocks the node's finalized block is behind its head. */
  readonly finality: number
  readonly older: number
  readonly subject: Subject
  /** The cluster's node. The reference is always geth. */
  readonly client: 'geth' | 'reth'
}

const SLOTS_PER_ACCOUNT = 3
const FIRST_RESPONSE_MS_MAX = 120_000

/** Runs the test and returns the exit code. */
export async function runAttached(options: AttachedCommand): Promise<number> {
  const { accounts, seed, history, finality: finalityLag } = options
  const log = (line: string): void => console.error(line)
  const slots = SLOTS_PER_ACCOUNT * accounts
  const isReth = options.client === 'reth'
  if (isReth) log(`the node is ${RETH_OR_STAND_IN}`)
  const rig = await (isReth ? startRethRig : startAttachedRig)({
    accounts,
    slots,
    seed,
    history,
    finalityLag,
    log,
  })
  const stops: (() => unknown)[] = [() => rig.stop()]
  try {
    rig.network.begin()
    const subject = await startSubject(options.subject, rig, log)
    stops.unshift(subject.stop)
    const judge = await createAttachedRunner(
      { rig, url: subject.url, older: options.older, ...(isReth && { deviations: RETH_DEVIATIONS }) },
      (line) => console.log(`${line}\n`),
    )
    const stopDisruptions = startDisruptions(rig, { ...options, victims: subject.victims }, subject.kill, log)
    stops.unshift(stopDisruptions)
    const startedMs = performance.now()
    const report = await judge.run({ requests: options.requests, seed })
    console.log(summary(report, options.requests, performance.now() - startedMs))
    const isCovered = (await subject.reportCoverage?.()) ?? true
    return report.different > 0 || !isCovered ? 1 : 0
  } finally {
    for (const stop of stops) await stop()
  }
}

interface StartedSubject extends Pick<DisruptionOptions, 'victims'> {
  readonly url: string
  stop(): unknown
  kill?(id: string): Promise<void>
  /** Prints what the run has exercised, and returns false if it has missed what this subject is for. */
  reportCoverage?(): Promise<boolean>
}

async function startSubject(
  subject: Subject,
  rig: AttachedRig,
  log: (line: string) => void,
): Promise<StartedSubject> {
  if (subject === 'on-demand') return startOnDemandSubject(rig)
  if (subject === 'client') return startStandIn(rig.socket)
  const isGenesis = subject === 'genesis'
  const cluster = await startAttached({
    client: isGenesis ? rig.client.node.http : `ipc:${rig.socket}`,
    more: isGenesis
      ? ['--genesis', rig.genesisFile]
      : ['--state', subject === 'state-sync' ? 'sync' : 'on-demand'],
    firstResponseMsMax: FIRST_RESPONSE_MS_MAX,
    isRight: (url) => isRight(rig, url),
  })
  log(`the first correct response arrived ${(cluster.firstResponseMs / 1_000).toFixed(1)} s after the start`)
  return cluster
}

async function startOnDemandSubject(rig: AttachedRig): Promise<StartedSubject> {
  const { replica, ...cluster } = await startOnDemand(rig)
  const counts = () => Promise.all([fetchedKeys(replica, 'replica'), fetchedKeys(replica, 'node')])
  const before = await counts()
  let losses = 0
  return {
    ...cluster,
    victims: ['the peer'],
    kill: () => (losses++, cluster.kill()),
    async reportCoverage() {
      const [fromPeer = 0, fromNode = 0] = (await counts()).map((count, i) => count - (before[i] ?? 0))
      console.log(
        `${fromPeer} keys came from the peer, and ${fromNode} from the node in ${losses} losses of it`,
      )
      return fromPeer > 0 && losses > 0 && fromNode > 0
    },
  }
}

/** Checks the balance of an account that no block has touched, which only the node has at first. */
export async function isRight({ world, twin }: AttachedRig, url: string): Promise<boolean> {
  const request = ['eth_getBalance', [world.holder(0), 'latest']] as const
  return (await result(url, ...request)) === (await result(twin, ...request))
}

export function summary(report: AttachedReport, requests: number, ms: number): string {
  const sum = (counts: ReadonlyMap<string, number>): number =>
    [...counts.values()].reduce((total, count) => total + count, 0)
  const forwarded = sum(report.forwarded)
  const lines = [
    `${requests} requests: ${report.equal} equal, ${report.different} different, ${sum(report.allowed)} differ on purpose, ` +
      `${report.moved} not judged because the chain moved (${(ms / 1_000).toFixed(1)} s, ${report.waits} waits)`,
    `the cluster itself answered ${requests - forwarded}, a node ${forwarded}:`,
  ]
  for (const [method, count] of [...report.forwarded].sort(([, a], [, b]) => b - a))
    lines.push(`  ${method}: ${count} of ${report.requested.get(method)}`)
  for (const [name, count] of report.allowed) lines.push(`${count} differ on purpose: ${name}`)
  return lines.join('\n')
}
