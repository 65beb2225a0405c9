/**
 * Measures the CPU time of a snapshot after 1 % of the state has changed, against that of the same snapshot with the
 * full check. Both run `takeSnapshot` on an LMDB store and a directory, in turns.
 */
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { type Frame, refOf } from '#ethereum/chain/block/frame.ts'
import { valuesBefore } from '#ethereum/chain/delta/values-before.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { EMPTY_CODE_HASH } from '#ethereum/chain/state-view.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { checksum } from '#base/io/node/checksum/crc32c.ts'
import { sha256 } from '#base/io/node/checksum/sha256.ts'
import { createZstd } from '#base/io/node/compress/zstd.ts'
import type { Row } from '#base/io/storage/key-value.ts'
import { bigintTo, compareBytes, concatBytes, fromHex, type Hex } from '#base/lib/bytes.ts'
import { createPrng } from '#base/lib/prng.ts'
import { openScope } from '#base/lib/scope.ts'
import { takeSnapshot } from '#cluster/snapshot/create/take.ts'
import { removeUnusedChunks } from '#cluster/snapshot/repository/prune.ts'
import { Repository } from '#cluster/snapshot/repository/repository.ts'
import { restoreStore } from '#cluster/snapshot/restore/restore.ts'
import { openDirectoryStorage } from '#cluster/snapshot/storage/directory.ts'
import { openChunkReader } from '#service/snapshot/locations.ts'
import { codeKey } from '#store/chunks/keys.ts'
import { allBlobsOf, isChecked, manifestName } from '#store/chunks/manifest.ts'
import { mergeLayers, type SortedRows } from '#store/chunks/sorted-rows.ts'
import { Prover } from '#store/chunks/state-root.ts'
import { openScratch } from '#store/lmdb/scratch.ts'
import { openStore } from '#store/open-store.ts'
import { encodeAccount, encodeSlot } from '#store/rows/rows.ts'
import { withView } from '#store/store.ts'
import { createChainBuilder, makeAddress } from '#store/testing/frame-builder.ts'
import { idleDeps, liveStore, step, withRoots } from '#test/e2e/snapshot/live-store.ts'

/** As on mainnet, an account has about three slots, and one in 200 has code of its own. */
const SLOTS = 3
const CODE_EVERY = 200
const CODE_BYTES = 6_000
/** One in this many accounts changes, with all its slots, in blocks of about mainnet's size. */
const CHANGED_EVERY = 100
const ACCOUNTS_PER_BLOCK = 400
const WEEK_MS = 7 * 86_400_000

/** Returns the CPU time of a snapshot without the full check ÷ that of one with it, as the median over the rounds. */
export async function measureSnapshotCost({ isQuick }: { readonly isQuick: boolean }): Promise<number> {
  const [count, rounds] = isQuick ? [100_000, 3] : [500_000, 5]
  await using scope = openScope('snapshot bench')
  const dataPath = mkdtempSync(join(tmpdir(), 'drover-bench-'))
  scope.defer(() => rmSync(dataPath, { recursive: true, force: true }))
  const location = join(dataPath, 'snapshots')
  const repository = new Repository([openDirectoryStorage(location)], { sha256, checksum })
  const kv = openScratch(join(dataPath, 'kv'), scope)
  const scratch = openScratch(join(dataPath, 'scratch'), scope)
  const chunks = openChunkReader({ dataPath, snapshots: [location] }, scope)
  const compress = createZstd()

  // A small chain supplies the join point. Only the last block's state root is compared with the generated state.
  const small = await liveStore(1)
  const template = await small.take()
  await repository.put(await small.repository.get(template.joinPoint))
  const accounts = Array.from({ length: count }, (_, i) => i)
  const layers = [await repository.writeRun([rowsOf(accounts, 1n)], 'none')]
  const first = await repository.publish({ ...template, hasPlainKeys: false, layers, blocks: [], hot: [] })
  await restoreStore(first, { trie: false }, { kv, repository, base: repository, compress, step })
  const store = openStore(kv, { compress, chunks })

  const changed = accounts.filter((i) => i % CHANGED_EVERY === 1)
  const stateRoot = await rootOf(mergeLayers([repository.state(layers), [rowsOf(changed, 2n)]]))
  const builder = createChainBuilder()
  let header = small.blocks[first.block.number]?.header as Header
  while (changed.length > 0) {
    const some = changed.splice(0, ACCOUNTS_PER_BLOCK).map((i) => accountAt(i, 2n))
    const made = builder.next({
      parent: { header },
      stateRoot,
      accounts: some,
      slots: some.flatMap(({ slots }) => slots),
    })
    const before = withView(store, (view) => valuesBefore(made.delta, view.stateAt(header.number)))
    const frame = withRoots({ header: made.block.header, frame: { ...made, before } }).frame as Frame
    const mark = refOf((header = frame.block.header))
    store.commit((writer) => {
      writer.apply(frame)
      writer.setFinality({ safe: mark, finalized: mark, verified: mark })
    })
  }

  const clock = { nowMs: () => performance.now(), wallMs: () => first.takenAtMs + 1, sleep: step }
  const deps = { ...idleDeps(), store, kv, scratch, repository, base: repository, chunks, compress, clock }
  const cpuUs = async (checkEveryMs: number): Promise<number> => {
    const start = process.cpuUsage()
    const snapshot = await takeSnapshot({ waitMs: 1, checkEveryMs }, deps)
    const { user, system } = process.cpuUsage(start)
    assert.equal(isChecked(snapshot), checkEveryMs === 0)
    await repository.first.remove(manifestName(snapshot.id))
    await removeUnusedChunks(repository, allBlobsOf(first))
    return user + system
  }
  const ratios: number[] = []
  for (let round = 0; round < rounds; round++) ratios.push((await cpuUs(WEEK_MS)) / (await cpuUs(0)))
  return ratios.sort((a, b) => a - b)[rounds >> 1] as number
}

function accountAt(i: number, version: bigint) {
  const address = makeAddress(i + 1)
  const amount = version * 10n ** 18n + BigInt(i)
  const code = i % CODE_EVERY === 0 ? createPrng(i).bytes(CODE_BYTES) : undefined
  const after = {
    nonce: version,
    balance: amount,
    codeHash: code ? keccak256(code) : fromHex(EMPTY_CODE_HASH),
  }
  const value = bigintTo(amount, 32)
  const slots = Array.from({ length: SLOTS }, (_, slot) => ({
    address,
    key: bigintTo(BigInt(slot), 32),
    value,
  }))
  return { address, after, code, slots }
}

function rowsOf(accounts: readonly number[], version: bigint): Row[] {
  const rows = accounts.flatMap((i) => {
    const { address, after, code, slots } = accountAt(i, version)
    const hash = keccak256(address)
    return [
      {
        key: hash,
        value: encodeAccount(bigintTo(after.nonce, 8), bigintTo(after.balance, 32), after.codeHash),
      },
      ...slots.map(({ key, value }) => ({
        key: concatBytes(hash, keccak256(key)),
        value: encodeSlot(value),
      })),
      ...(code ? [{ key: codeKey(after.codeHash), value: code }] : []),
    ]
  })
  return rows.sort((a, b) => compareBytes(a.key, b.key))
}

async function rootOf(state: SortedRows): Promise<Uint8Array> {
  const prover = new Prover({ stateRoot: '0x', hasPlainKeys: false })
  await assert.rejects(prover.prove(state), /computed root/)
  return fromHex(prover.save().root as Hex)
}
