/** Checks that no fault has lost a block or applied one twice (P5), in the replicas and on the feed. */
import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import { rmSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { isDeepStrictEqual } from 'node:util'
import { feedOpener } from '#service/runtime/feed.ts'
import { messageOf } from '#base/lib/fault.ts'
import { USUAL_PORTS } from '#cluster/net/options.ts'
import { openLmdb } from '#store/lmdb/key-value.ts'
import { comparable, dumpTables } from '#store/testing/dump.ts'
import { TOKEN } from '#test/chaos/hosts/chain.ts'
import { SERVICE_PORTS } from '#test/chaos/hosts/services.ts'
import { CHANGING_ACCOUNT } from '#test/e2e/cluster/geth-rig.ts'
import { leasesOn } from '#test/e2e/cluster/maintenance-windows.ts'
import { publishedSince, withFeed } from '#test/e2e/cluster/published.ts'
import { DEVNET_CHAIN_ID } from '#test/e2e/geth/devnet.ts'
import { callData } from '#test/e2e/geth/wallet.ts'
import { NO_SECURITY } from '#test/support/cluster.ts'
import { result, resultsOf } from '#test/support/json-rpc.ts'
import { waitFor } from '#test/support/wait.ts'
import { type Cluster, until } from './cluster.ts'
import { type Machine, NODE_MACHINES } from './judge.ts'

const CATCH_UP_MS = 30_000
/** A change of the leading master may repeat a frame. The share is checked once single faults average out. */
const WASTED_PERCENT_MAX = 3
const WASTED_CHECK_BLOCKS_MIN = 1_000

/** Compares every account that changes, at each replica's own port, with the builder's at the chain's head. */
export async function checkReplicas(cluster: Cluster): Promise<void> {
  const { chain } = cluster
  const accounts = [
    CHANGING_ACCOUNT,
    ...chain.senders.flatMap(({ nonce, address }) => (nonce > 0 ? address : [])),
  ]
  for (const name of NODE_MACHINES) {
    const [found, expected] = await waitFor(
      `the replica on ${name} to have the head`,
      CATCH_UP_MS,
      async () => {
        const block = { blockHash: chain.blocks.at(-2)?.hash }
        const calls = accounts.flatMap((account): [string, unknown[]][] => [
          ['eth_getBalance', [account, block]],
          ['eth_getTransactionCount', [account, block]],
          ['eth_call', [{ to: TOKEN, data: callData('Token', 'balanceOf', [account]) }, block]],
        ])
        return [
          await resultsOf(cluster.url(name, 'replica'), calls),
          await resultsOf(chain.network.builder.http, calls),
        ]
      },
    )
    assert.deepEqual(found, expected, `the state of the replica on ${name} differs from the node's`)
  }
}

/** Pauses the chain, and checks the feed and the replicas' stores. Returns a summary. */
export async function checkStoredData(cluster: Cluster): Promise<string> {
  await cluster.chain.network.quiet()
  await checkStores(cluster)
  const summary = await checkFeed(cluster)
  cluster.chain.network.begin()
  return `both stores equal one that was built from scratch; ${summary}`
}

/** Rebuilds one replica from an empty directory, and compares its tables with those that have been through the faults. */
async function checkStores(cluster: Cluster): Promise<void> {
  const dump = async (machine: Machine) => {
    const head = await result(cluster.url(machine, 'replica'), 'eth_getBlockByNumber', ['latest', false])
    assert.equal((head as { hash: string }).hash, cluster.chain.blocks.at(-1)?.hash)
    const kv = openLmdb({
      path: join(cluster.dataDir(machine), 'replica', 'store'),
      mode: 'reader',
      durable: false,
    })
    try {
      const tables = comparable(dumpTables(kv))
      // An attached store keeps an empty row for each slot that only an undone block has set.
      return { ...tables, storage: tables.storage.filter((row) => !row.endsWith(' 0x')) }
    } finally {
      await kv.close()
    }
  }
  const waitUntilEqual = async (what: string): Promise<void> => {
    let difference = ''
    const areEqual = async (): Promise<boolean> => {
      await sleep(1_000)
      try {
        const one = await dump('node1')
        const other = await dump('node2')
        assert.ok(one.accounts.length > 0, 'the store is empty')
        difference = (Object.keys(one) as (keyof typeof one)[])
          .filter((table) => !isDeepStrictEqual(one[table], other[table]))
          .join(', ')
      } catch (error) {
        difference = messageOf(error)
      }
      return difference === ''
    }
    await until(what, areEqual, 2 * CATCH_UP_MS).catch(() => assert.fail(`${what} differ: ${difference}`))
  }
  await waitUntilEqual('the stores of the replicas')
  const release = cluster.keepDown('node2', 'replica')
  await cluster.signal('node2', 'gateway', 'SIGKILL')
  rmSync(join(cluster.dataDir('node2'), 'replica'), { recursive: true })
  release()
  await waitUntilEqual('an old and a new store')
}

async function checkFeed({
  broker,
  network,
  feedMachine,
  credentials,
  chain,
  file,
  maintenanceWindows,
}: Cluster): Promise<string> {
  const address = broker
    ? `kafka://${network.host('services').address}:${SERVICE_PORTS.kafka}/${file['cluster']}`
    : `${network.host(feedMachine).address}:${USUAL_PORTS.feed}`
  const { secret: secretPath, cert: tlsCertPath, key: tlsKeyPath, ca: tlsCaPath } = credentials
  const settings = { ...NO_SECURITY, secretPath, tlsCertPath, tlsKeyPath, tlsCaPath }
  const openFeed = feedOpener(address, settings, { chainId: DEVNET_CHAIN_ID, mayCreate: false })
  const { blocks, frameBytes, wastedBytes } = await withFeed({ openFeed }, (log) => publishedSince(log, 0))
  const { granted, openMax, openNow, rejections, timeline } = await withFeed({ openFeed }, leasesOn)
  assert.ok(openMax <= 1 && openNow === 0, `maintenance leases overlap or stay open:\n${timeline.join('\n')}`)
  assert.ok(granted >= maintenanceWindows, `${maintenanceWindows} commands ran under ${granted} leases`)
  assert.ok(!rejections.includes(''), 'a lease was rejected without a reason')
  const due = chain.blocks.slice(chain.blocks.findIndex(({ hash }) => blocks.has(hash)))
  const missing = due.flatMap(({ hash, number }) => (blocks.has(hash) ? [] : number))
  assert.ok(missing.length === 0, `blocks are missing from the feed: ${missing.join(', ')}`)
  const percent = (100 * wastedBytes) / frameBytes
  const summary = `the feed has all ${due.length} blocks, and ${percent.toFixed(1)} % of its frame bytes are duplicates`
  assert.ok(percent < WASTED_PERCENT_MAX || due.length < WASTED_CHECK_BLOCKS_MIN, summary)
  return summary
}
