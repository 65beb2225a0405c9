/**
 * A cluster beside a node that serves no snap/1 gets the full state from a dump and from another node. With
 * DROVER_RETH, that node is reth and the dump is made as docs/reference/state-dump.md describes. Otherwise it
 * is a geth with snap turned off, and the dump is read from an archive node.
 */
import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import test from 'node:test'
import { promisify } from 'node:util'
import { fetchStatus } from '#service/dashboard/gateway-status.ts'
import { toHex } from '#base/lib/bytes.ts'
import { headerFromJson } from '#ethereum/chain/header/header-json.ts'
import { ACCOUNT_BYTES } from '#ethereum/chain/state-view.ts'
import { KeccakStream } from '#ethereum/revm/keccak-stream.ts'
import { createClock } from '#base/io/node/clock/clock.ts'
import { createPeerDialer } from '#ethereum/devp2p/rlpx/dialer.ts'
import { clientSource } from '#replica/state-sync/snap/client-source.ts'
import { parseEnode } from '#ethereum/devp2p/enode.ts'
import { dialSnap } from '#ethereum/devp2p/peer.ts'
import { FIRST_KEY, isEnd } from '#store/base-state/entries.ts'
import { codeHashIn, decodeAccount } from '#store/rows/rows.ts'
import { DUMP_TABLES } from '#replica/state-sync/import/dump-tables.ts'
import { type DumpRows, textsOf } from '#replica/state-sync/testing/dump.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { result } from '#test/support/json-rpc.ts'
import { needs, RETH } from '#test/support/prerequisites.ts'
import { socketResult } from '#test/support/socket-rpc.ts'
import { waitFor } from '#test/support/wait.ts'
import { startPool, untilStateSynced } from './attached/pool.ts'
import { type AttachedRig, startAttachedRig } from './attached/rig.ts'

const WAIT_MS = 180_000
const FINALITY_LAG = 9
/** reth keeps up to 50 blocks in memory. It has then written only some changes of 30 others, which the import must correct. */
const UNPERSISTED_BLOCKS = RETH === undefined ? 8 : 51

test(
  'a cluster beside a node without snap says so, and gets the state from a dump or a peer',
  needs('geth'),
  async (t) => {
    await using stack = new AsyncDisposableStack()
    const rig = await startAttachedRig({
      accounts: 300,
      slots: 900,
      seed: 'sources',
      history: 12,
      finalityLag: FINALITY_LAG,
      payments: 1,
      client:
        RETH === undefined ? { kind: 'ordinary', args: ['--snapshot=false'] } : { kind: 'reth', args: [] },
    })
    stack.defer(rig.stop)
    const pool = await startPool(rig.socket, undefined, 'gossip')
    stack.defer(pool.stop)
    let hasPassed = false
    stack.defer(() => void (hasPassed || t.diagnostic(pool.logs())))
    const fast = ['--sync-duty-cycle', '100']
    const [gateway, r1, r2] = await Promise.all([
      pool.gateway([]),
      pool.replica('r1', '--state=sync', '--reth-datadir=/nonexistent', ...fast),
      pool.replica('r2', ...fast),
    ])
    const expectStatus = (expected: readonly unknown[]) =>
      waitFor('the status of both replicas', WAIT_MS, async () => {
        const { replicas } = await fetchStatus(gateway.url)
        const shown = replicas.map(({ conditions, syncProgress = [] }) => [
          conditions.filter((code) => code.startsWith('state-sync/')),
          syncProgress.map(({ permille }) => permille),
        ])
        assert.deepEqual(shown, [expected, expected])
        return true
      })
    await expectStatus([['state-sync/no-source'], []])
    await r1.process.waitForLog(/does not serve state: it offers eth\/.*--reth-datadir.*--state-sync-enode/)
    const balance = ['eth_getBalance', [toHex(new Uint8Array(20).fill(9)), 'latest']] as const
    assert.equal(await result(gateway.url, ...balance), await result(rig.twin, ...balance))

    // The dump goes to the replica without --state sync, so the other one must find it by gossip.
    for (let i = 0; i < UNPERSISTED_BLOCKS; i++) await rig.network.block()
    await rig.waitForSync()
    const dump = join(r2.dataPath, '..', 'dump')
    mkdirSync(dump)
    await (RETH === undefined ? dumpArchiveNode(rig, dump) : dumpReth(rig, dump))
    const importing = DroverProcess.run(
      'state',
      'import',
      '--datadir',
      r2.dataPath,
      '--min-free-disk',
      '0',
      dump,
    )
    for (let i = 0; i <= FINALITY_LAG; i++) await rig.network.block()
    assert.match((await importing).output, /match the header's state root.*the replica has the full state/s)
    await expectStatus([[], [1_000]])

    const enodes = await Promise.all([
      enodeOfClient(rig),
      result(rig.twin, 'admin_nodeInfo', []).then(enodeIn),
    ])
    const r3 = await pool.replica('r3', '--state=from-node', '--state-sync-enode', enodes.join(), ...fast)
    await r3.process.waitForLog(/peer\/no-snap/)
    const own = await waitFor(
      'the remedy for a full peer',
      WAIT_MS,
      () => /admin_addTrustedPeer\W+(enode:\/\/\w+@127\.0\.0\.1:9)/.exec(r3.process.log)?.[1],
    )
    await result(rig.twin, 'admin_addTrustedPeer', [own])
    await untilStateSynced(r3)

    for (const { process, dataPath } of [r1, r2]) {
      assert.equal(await process.kill('SIGTERM'), 0)
      assert.match(
        (await DroverProcess.run('check', '--datadir', dataPath)).output,
        /match the header's state root/,
      )
    }
    hasPassed = true
  },
)

async function dumpReth({ client, genesisFile }: AttachedRig, dump: string): Promise<void> {
  const { dir } = client.node.settings
  const copy = join(dump, '..', 'reth-copy')
  const db = async (datadir: string, ...words: string[]): Promise<string> => {
    const args = ['db', '--chain', genesisFile, '--datadir', datadir, '--log.file.max-files', '0', ...words]
    return (await promisify(execFile)(RETH as string, args, { maxBuffer: 1 << 28 })).stdout
  }
  for (const folder of ['db', 'static_files']) mkdirSync(join(copy, folder), { recursive: true })
  await db(dir, 'copy', join(copy, 'db', 'mdbx.dat'))
  for (const table of DUMP_TABLES)
    writeFileSync(join(dump, `${table}.json`), await db(copy, 'list', table, '--json', '--len', '1000000000'))
}

/** geth's own dumps omit slots without a preimage, so this reads the archive node's state over snap/1. */
async function dumpArchiveNode({ twin }: AttachedRig, dump: string): Promise<void> {
  const headerAt = async (tag: string) => headerFromJson(await result(twin, 'eth_getHeaderByNumber', [tag]))
  const [genesis, header] = await Promise.all([headerAt('0x0'), headerAt('latest')])
  const dialer = createPeerDialer(randomBytes(32), () => new KeccakStream())
  await result(twin, 'admin_addTrustedPeer', [`enode://${toHex(dialer.id).slice(2)}`])
  const address = parseEnode(enodeIn(await result(twin, 'admin_nodeInfo', [])))
  const done = new AbortController()
  const deps = { dialer, clock: createClock(), chain: { genesisHash: genesis.hash, header } }
  const source = clientSource('the archive node', await dialSnap(address, deps, done.signal), () => header)
  const rows: DumpRows = { HashedAccounts: [], HashedStorages: [], Bytecodes: [] }
  const fields = new Uint8Array(ACCOUNT_BYTES)
  for (let from = FIRST_KEY; !isEnd(from);)
    for await (const { entries, to } of source.ranges(from, () => {})) {
      from = to
      for (const { account, slot, value } of entries) {
        if (slot.length > 0) {
          rows.HashedStorages.push([toHex(account), { key: toHex(slot), value: toHex(value) }])
          continue
        }
        decodeAccount(value, fields)
        const nonce = toHex(fields, 0, 8)
        const balance = toHex(fields, 8, 40)
        const hash = codeHashIn(value)
        rows.HashedAccounts.push([
          toHex(account),
          { nonce, balance, bytecode_hash: hash ? toHex(hash) : null },
        ])
        if (hash)
          for (const code of await source.codes([hash])) rows.Bytecodes.push([toHex(hash), toHex(code)])
      }
    }
  done.abort()
  for (const [table, text] of Object.entries(textsOf(rows))) writeFileSync(join(dump, `${table}.json`), text)
}

async function enodeOfClient({ socket }: AttachedRig): Promise<string> {
  return enodeIn(await socketResult(socket, 'admin_nodeInfo'))
}

function enodeIn(info: unknown): string {
  return (info as { enode: string }).enode.replace(/@.*:(\d+).*/, '@127.0.0.1:$1')
}
