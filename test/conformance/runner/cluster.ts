/** Starts a cluster on the chain of a conformance suite. */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { startGethOnSuite } from '#test/conformance/geth-on-suite.ts'
import { freePort } from '#test/support/free-port.ts'
import { type Cluster, startCluster } from '#test/support/cluster.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { result } from '#test/support/json-rpc.ts'
import { untilLinked } from '#test/support/wait-for-links.ts'
import { waitFor } from '#test/support/wait.ts'
import { publishChain } from './publish-chain.ts'

const HORIZON_BLOCKS = 100_000
const HEAD_WAIT_MS = 120_000

export interface SuiteCluster {
  readonly url: string
  readonly processes: readonly DroverProcess[]
  stop(): Promise<void>
}

/**
 * Starts geth on the suite's chain, a master that follows it, a replica with a trie, and the gateway under
 * test.
 */
export async function startSuiteClusterOnGeth(suite: string): Promise<Pick<SuiteCluster, 'url' | 'stop'>> {
  const { node, stop: stopGeth } = await startGethOnSuite(suite)
  let cluster: Cluster | undefined
  const stop = async (): Promise<void> => {
    await cluster?.stop()
    await stopGeth()
  }
  try {
    cluster = await startCluster({
      client: node.webSocket,
      genesisFile: join(suite, 'genesis.json'),
      isFromGenesis: true,
      replicas: 1,
      replicaOptions: ['--trie'],
      gatewayOptions: ['--forward-methods', 'txpool_content'],
      horizon: HORIZON_BLOCKS,
    })
    const { url } = cluster.gateway
    for (const tag of ['latest', 'safe', 'finalized'])
      await waitForBlock(url, tag, await hashAt(node.http, tag))
    await untilLinked(url)
    return { url, stop }
  } catch (error) {
    await stop()
    throw error
  }
}

/** Starts a cluster without a node: publishes the chain on a feed, and tests a replica with a trie. */
export async function startSuiteCluster(suite: string): Promise<SuiteCluster> {
  const dir = mkdtempSync(join(tmpdir(), 'drover-conformance-'))
  const genesis = ['--genesis', join(suite, 'genesis.json')]
  const address = `unix:${join(dir, 'feed.sock')}`
  const port = await freePort()
  const feed = new DroverProcess('feed', 'serve', '--datadir', join(dir, 'feed'), '--listen', address)
  const replica = new DroverProcess(
    'replica',
    ...[...genesis, '--feed', address, '--datadir', join(dir, 'replica'), '--port', String(port)],
    ...['--listen', `unix:${join(dir, 'replica.sock')}`, '--trie', '--state-history', String(HORIZON_BLOCKS)],
    ...['--trace-format', 'geth'], // there is no node to learn it from
  )
  const stop = async (): Promise<void> => {
    await replica.stop()
    await feed.stop()
    rmSync(dir, { recursive: true, force: true })
  }
  try {
    await feed.start()
    const head = await publishChain(suite, address)
    await replica.start()
    const url = `http://127.0.0.1:${port}`
    await waitForBlock(url, 'latest', head)
    return { url, processes: [feed, replica], stop }
  } catch (error) {
    await stop()
    throw error
  }
}

async function hashAt(url: string, tag: string): Promise<string> {
  return ((await result(url, 'eth_getBlockByNumber', [tag, false])) as { hash: string }).hash
}

async function waitForBlock(url: string, tag: string, hash: string): Promise<void> {
  await waitFor(`${tag} ${hash} at ${url}`, HEAD_WAIT_MS, async () =>
    (await hashAt(url, tag)) === hash ? true : undefined,
  )
}
