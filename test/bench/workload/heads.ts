/**
 * Measures what a new block costs on each path: the node's CPU time for two masters, and the delay from the
 * node's `newHeads` to the gateway's. Each path has a node and a cluster of its own. Both get the same blocks,
 * one after the other, and a turn begins only when all processes are idle.
 */
import { on, once } from 'node:events'
import { WebSocket } from 'ws'
import type { BenchRow } from '#test/bench/bench.ts'
import { median } from '#test/bench/load.ts'
import { scaled } from '#test/support/wait.ts'
import type { Deployment, Member } from './deployment.ts'
import { startCpuMeter, untilIdle } from './meter.ts'
import { ratioOf, takeTurns } from './rounds.ts'

const HEAD_TIMEOUT_MS = 60_000
/** Blocks that are not measured after the second master has stopped, because it may have been the leader. */
const FAILOVER_BLOCKS = 3

export interface HeadsPlan {
  readonly rounds: number
  readonly warmUpBlocks: number
  /** Blocks per round. */
  readonly nodeCostBlocks: number
  readonly delayBlocks: number
  readonly log: (line: string) => void
}

interface Sample {
  readonly delayMs: number
  readonly nodeCpuMs: number
  readonly masterCpuMs: number
}

interface Follower {
  readonly deployment: Deployment
  /** Imports the next block, and follows it to the gateway. */
  follow(): Promise<Sample>
}

/** Runs the measurement on two deployments that have no members yet, and leaves one master running in each. */
export async function measureHeads(
  deployments: readonly [witness: Deployment, local: Deployment],
  plan: HeadsPlan,
): Promise<BenchRow[]> {
  await using stack = new AsyncDisposableStack()
  plan.log('attaching two clusters')
  const followers = await Promise.all(deployments.map((deployment) => attach(deployment, stack)))
  let turn = 0
  /** Returns the samples of each path. */
  const follow = async (blocks: number): Promise<Sample[][]> => {
    const samples: Sample[][] = []
    for (let i = 0; i < blocks; i++)
      samples.push(await takeTurns(turn++, followers, (follower) => follower.follow()))
    return followers.map((_, path) => samples.map((ofBlock) => ofBlock[path] as Sample))
  }
  const inRounds = async (what: string, blocks: number): Promise<Sample[][][]> => {
    plan.log(what)
    const rounds: Sample[][][] = []
    for (let round = 0; round < plan.rounds; round++) rounds.push(await follow(blocks))
    return rounds
  }

  await follow(plan.warmUpBlocks)
  const withTwo = await inRounds("the node's CPU time for two masters", plan.nodeCostBlocks)
  for (const deployment of deployments) await deployment.checkMasters()
  // In production each master has its own machine. Here, a second one would compete for the cores.
  for (const { masters } of deployments) await masters.pop()?.process.stop()
  await follow(FAILOVER_BLOCKS)
  const withOne = await inRounds('head delay', plan.delayBlocks)
  for (const deployment of deployments) await deployment.checkFeed(deployment.blocks)

  const compare = (what: string, rounds: Sample[][][], figure: (samples: Sample[]) => number): BenchRow[] => {
    const [witness = [], local = []] = followers.map((_, path) =>
      rounds.map((round) => figure(round[path] as Sample[])),
    )
    const { ratio, range } = ratioOf(local, witness)
    return [
      { what, server: 'witness', ms: median(witness) },
      { what, server: 'local', ms: median(local), ratio, range },
    ]
  }
  const mean = (field: keyof Sample) => (samples: Sample[]) =>
    samples.reduce((sum, sample) => sum + sample[field], 0) / samples.length
  const delay = compare('head delay, p50', withOne, (samples) =>
    median(samples.map(({ delayMs }) => delayMs)),
  )
  const nodeCost = compare("node's CPU per block, two masters", withTwo, mean('nodeCpuMs'))
  const masterCost = compare("master's CPU per block", withOne, mean('masterCpuMs'))
  return [...delay, ...nodeCost, ...masterCost]
}

async function attach(deployment: Deployment, stack: AsyncDisposableStack): Promise<Follower> {
  const master = await deployment.addMaster()
  await deployment.addMaster()
  const { replica, gateway } = await deployment.addServers('r1')
  for (const member of [replica, gateway]) stack.defer(() => member.process.stop())
  await deployment.untilOnPath()
  const atNode = await subscribe(deployment.nodeWebSocket, stack)
  const atGateway = await subscribe(gateway.url.replace('http', 'ws'), stack)
  return { deployment, follow: () => followBlock(deployment, master, [atNode, atGateway]) }
}

/** Imports the next block, and measures its way from the first socket to the second. */
export async function followBlock(
  deployment: Deployment,
  master: Member,
  sockets: readonly WebSocket[],
): Promise<Sample> {
  const { hash } = await deployment.importNext()
  await untilIdle(deployment.pids)
  const nodeCpuMs = startCpuMeter([deployment.node.pid as number])
  const masterCpuMs = startCpuMeter([master.process.pid as number])
  const arrivals = Promise.all(sockets.map((socket) => arrivalMs(socket, hash)))
  const [[nodeMs = 0, gatewayMs = 0]] = await Promise.all([arrivals, deployment.announce()])
  await untilIdle(deployment.pids)
  return { delayMs: gatewayMs - nodeMs, nodeCpuMs: nodeCpuMs(), masterCpuMs: masterCpuMs() }
}

/** Opens a WebSocket that is subscribed to `newHeads`. */
export async function subscribe(url: string, stack: AsyncDisposableStack): Promise<WebSocket> {
  const socket = new WebSocket(url)
  stack.defer(() => socket.terminate())
  await once(socket, 'open')
  socket.send(JSON.stringify({ jsonrpc: '2.0', id: 1, method: 'eth_subscribe', params: ['newHeads'] }))
  await once(socket, 'message')
  return socket
}

/** Returns the time at which a block is announced on a subscribed socket. */
export async function arrivalMs(socket: WebSocket, hash: string): Promise<number> {
  const signal = AbortSignal.timeout(scaled(HEAD_TIMEOUT_MS))
  for await (const [data] of on(socket, 'message', { signal, close: ['close'] }))
    if (JSON.parse(String(data)).params.result.hash === hash) return performance.now()
  throw new Error(`${socket.url} closed the connection`)
}
