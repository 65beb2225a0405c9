/**
 * Assertions for a cluster after any fault: the head still advances, every block is on the feed, and the
 * replicas match the node exactly.
 */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { isDeepStrictEqual } from 'node:util'
import { DEV_ACCOUNTS } from '#cli/dev/genesis.ts'
import { openLmdb } from '#store/lmdb/key-value.ts'
import { comparable, dumpTables } from '#store/testing/dump.ts'
import type { Cluster } from '#test/support/cluster.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { result } from '#test/support/json-rpc.ts'
import { waitFor } from '#test/support/wait.ts'
import { decodeRecord } from '#cluster/feed/codec/record.ts'

const RECOVERY_MS = 60_000
/** Comparisons to try before giving up, because stores may still be compacting. */
const ATTEMPTS_MAX = 60
const RETRY_MS = 500

type Dumped = ReturnType<typeof comparable>

/** Waits until the head at `url` has advanced by `blocks`. */
export async function waitForNewBlocks(url: string, blocks: number): Promise<void> {
  const number = async (): Promise<number> => Number(await result(url, 'eth_blockNumber'))
  const from = await waitFor(`a response from ${url}`, RECOVERY_MS, number)
  await waitFor(`${blocks} more blocks at ${url}`, RECOVERY_MS, async () =>
    (await number()) >= from + blocks ? true : undefined,
  )
}

export async function assertEachBlockOnce(cluster: Cluster): Promise<void> {
  assert.deepEqual(
    [...(await countFrames(cluster))].filter(([, times]) => times !== 1),
    [],
  )
}

/** Counts the complete frames of each block on the feed, by hash. Checks that no block number is missing. */
export async function countFrames(cluster: Cluster): Promise<ReadonlyMap<string, number>> {
  const log = await cluster.openFeed()
  const { next } = await log.bounds()
  const whole = new Map<string, number>()
  const numbers = new Set<number>()
  for (let at = 0; at < next;) {
    const records = await log.read(at, { maxBytes: 1e6 })
    for (const { bytes } of records) {
      const { body } = decodeRecord(bytes)
      if (body.kind !== 'framePart' || body.index !== body.count - 1) continue
      whole.set(body.block.hash, (whole.get(body.block.hash) ?? 0) + 1)
      numbers.add(body.block.number)
    }
    at += records.length
  }
  await log.close()
  const highest = Math.max(...numbers)
  for (let number = 1; number <= highest; number++)
    assert.ok(numbers.has(number), `block ${number} is missing from the feed`)
  return whole
}

/**
 * Builds a new replica from the feed, and asserts that every replica's store equals its store, table by
 * table.
 */
export async function assertStoresMatchFreshReplica(cluster: Cluster, genesisFile: string): Promise<void> {
  const data = join(cluster.dir, 'scratch')
  const { args } = cluster.replicas[0]?.process ?? assert.fail('the cluster has no replica')
  const scratch = new DroverProcess(
    'replica',
    ...args.slice(args.lastIndexOf('--state-history')).slice(0, 2),
    ...['--id', 'scratch', '--genesis', genesisFile, '--feed', cluster.feedAddress, '--datadir', data],
    ...['--port', '0', '--listen', `unix:${join(cluster.dir, 'scratch.sock')}`, '--log-format', 'text'],
  )
  await using _ = { [Symbol.asyncDispose]: () => scratch.stop() }
  await scratch.start()
  await waitFor('the new replica to catch up with the feed', RECOVERY_MS, () =>
    scratch.log.includes('caught up with the feed; serving') ? true : undefined,
  )
  const dump = async (dir: string) => {
    const kv = openLmdb({ path: join(dir, 'store'), mode: 'reader', durable: false })
    try {
      return comparable(dumpTables(kv))
    } finally {
      await kv.close()
    }
  }
  const names = cluster.replicas.map((_, i) => `r${i + 1}`)
  const dumps = (): Promise<readonly Dumped[]> =>
    Promise.all([data, ...names.map((name) => join(cluster.dir, name))].map(dump))
  // Idle replicas still prune history and index logs, so compare again until the stores are equal.
  let [expected, ...found] = await dumps()
  for (
    let looks = 0;
    looks < ATTEMPTS_MAX && !found.every((one) => isDeepStrictEqual(one, expected));
    looks++
  ) {
    await sleep(RETRY_MS)
    ;[expected, ...found] = await dumps()
  }
  assert.ok(expected !== undefined && expected.accounts.length > 0 && expected.headers.length > 10)
  for (const [i, one] of found.entries())
    for (const table of Object.keys(one) as (keyof Dumped)[])
      assert.deepEqual(one[table], expected[table], `${table} of ${names[i]}`)
}

/** Compares each replica's head and accounts with the node's. The chain must not be growing. */
export async function assertReplicasMatchClient(
  cluster: Cluster,
  client: { readonly http: string },
  accounts: readonly string[] = DEV_ACCOUNTS,
): Promise<void> {
  const block = (await result(client.http, 'eth_getBlockByNumber', ['latest', false])) as {
    readonly number: string
    readonly hash: string
  }
  for (const { url } of cluster.replicas) {
    await waitFor(`${url} at ${block.number}`, RECOVERY_MS, async () => {
      const latest = (await result(url, 'eth_getBlockByNumber', ['latest', false])) as { hash: string }
      return latest.hash === block.hash ? true : undefined
    })
    for (const account of accounts) {
      for (const method of ['eth_getBalance', 'eth_getTransactionCount']) {
        assert.equal(
          await result(url, method, [account, 'latest']),
          await result(client.http, method, [account, 'latest']),
          `${method} ${account}`,
        )
      }
    }
  }
}
