/**
 * The cluster of the verdict tests: anvil with transaction traffic, and separate processes for the
 * feed host, masters, replicas and gateway.
 */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { DEV_ACCOUNTS, devGenesis } from '#cli/dev/genesis.ts'
import { Anvil } from '#test/support/anvil.ts'
import { waitForNewBlocks } from '#test/e2e/cluster/assertions.ts'
import { type Cluster, startCluster } from '#test/support/cluster.ts'
import { rpcCall } from '#test/support/json-rpc.ts'

const TRAFFIC_EVERY_MS = 50
/**
 * An account without background traffic, for tests to send from. anvil may assign the same nonce to two
 * concurrent transactions of one sender.
 */
export const IDLE_ACCOUNT = DEV_ACCOUNTS[2]

interface Miner {
  stop(): Promise<void>
  start(): void
  /** Replaces the last `depth` blocks with empty ones. */
  reorg(depth: number): Promise<unknown>
}

export interface Rig {
  readonly dir: string
  readonly genesisFile: string
  readonly anvil: Anvil
  readonly cluster: Cluster
  /** Produces all blocks. */
  readonly miner: Miner
  /** Stops producing blocks and transactions. */
  quiet(): Promise<void>
  close(): Promise<void>
}

export async function openRig(options: {
  readonly blockTimeMs: number
  readonly masters?: number
  readonly replicas?: number
  readonly clientFlags?: readonly string[]
  readonly gatewayOptions?: readonly string[]
  readonly hostOptions?: readonly string[]
  /** Creates directories of the cluster before it starts, such as `feed`, `m1` or `r1`. */
  readonly prepare?: (dir: string) => void
  /** Called after all processes have exited. */
  readonly unmount?: () => void
}): Promise<Rig> {
  const dir = mkdtempSync(join(tmpdir(), 'drover-verdicts-'))
  const genesisFile = join(dir, 'genesis.json')
  writeFileSync(genesisFile, JSON.stringify(devGenesis(1_700_000_000)))
  options.prepare?.(dir)
  const anvil = await Anvil.start(genesisFile, ...(options.clientFlags ?? []))
  const miner = createMiner(anvil, options.blockTimeMs)
  miner.start()
  const traffic = setInterval(() => {
    const [from, to] = DEV_ACCOUNTS
    void rpcCall(anvil.http, 'eth_sendTransaction', [{ from, to, value: '0x7' }]).catch(() => {})
  }, TRAFFIC_EVERY_MS)
  const end = async (): Promise<void> => {
    clearInterval(traffic)
    await miner.stop()
    await anvil.stop()
    options.unmount?.()
    rmSync(dir, { recursive: true, force: true })
  }
  try {
    const cluster = await startCluster({
      client: anvil.webSocket,
      genesisFile,
      isFromGenesis: true,
      masters: options.masters ?? 1,
      replicas: options.replicas ?? 2,
      gatewayOptions: options.gatewayOptions ?? [],
      hostOptions: options.hostOptions ?? [],
      dir,
    })
    await waitForNewBlocks(cluster.gateway.url, 3)
    return {
      dir,
      genesisFile,
      anvil,
      cluster,
      miner,
      async quiet() {
        clearInterval(traffic)
        await miner.stop()
      },
      async close() {
        await cluster.stop()
        await end()
      },
    }
  } catch (error) {
    await end()
    throw error
  }
}

/**
 * Replaces anvil's own block interval, which cannot be restarted after a chain was loaded. Calls run one at a
 * time. An `anvil_reorg` during an `evm_mine` corrupts the chain: the next block has a parent on the old
 * branch and the state of the new one.
 */
function createMiner(anvil: Anvil, everyMs: number): Miner {
  let timer: NodeJS.Timeout | undefined
  let last: Promise<unknown> = Promise.resolve()
  let mining = false
  const inTurn = (act: () => Promise<unknown>): Promise<unknown> => {
    const done = last.then(act)
    last = done.catch(() => {})
    return done
  }
  return {
    async stop() {
      clearInterval(timer)
      await last
    },
    start() {
      timer = setInterval(() => {
        if (mining) return
        mining = true
        void inTurn(() => anvil.mine())
          .catch(() => {})
          .finally(() => (mining = false))
      }, everyMs)
    },
    reorg: (depth) => inTurn(() => anvil.rpc('anvil_reorg', depth, [])),
  }
}
