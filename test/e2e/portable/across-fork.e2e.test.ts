/** Portable calls beside a geth whose rules are hidden, while it passes from Osaka into Amsterdam. */
import assert from 'node:assert/strict'
import test from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { assemble } from '#ethereum/evm/portable/assemble.ts'
import { addressOf, token } from '#test/bench/workload/world.ts'
import { Devnet, toHex } from '#test/e2e/geth/devnet.ts'
import { callData, contract, fund } from '#test/e2e/geth/wallet.ts'
import { needs } from '#test/support/prerequisites.ts'
import { scaled } from '#test/support/wait.ts'
import { attach, localShare, untilServed } from './cluster.ts'
import { programAlloc, PROGRAMS, USER } from './programs.ts'

const BLOCKS_MAX = 10
const BLOCK_MS = 500
/** Returns the gas that is left after accesses to state, which Amsterdam reprices. */
const METER = assemble(`1 SLOAD 1 2 SSTORE GAS 0 MSTORE 32 0 RETURN`)
const METERED = { to: addressOf('meter') }
const ORDINARY = [METERED, { to: token(0), data: callData('Token', 'balanceOf', [USER.address]) }]
const PROGRAM_CALLS = PROGRAMS.slice(0, 40).map(({ to }) => ({ to }))

test('no call differs on either side of a fork that nothing announces, and calls return to the replica', {
  ...needs('geth'),
  timeout: scaled(300_000),
}, async (t) => {
  await using stack = new AsyncDisposableStack()
  const amsterdamTime = Math.floor(Date.now() / 1_000) - 1_000
  const alloc = {
    ...programAlloc(),
    ...fund(USER),
    [METERED.to]: { balance: '0x0', code: METER },
    [token(0)]: { balance: '0x0', code: contract('Token').runtime },
  }
  const net = await Devnet.start({ alloc, nodes: 0, fork: 'amsterdam', config: { amsterdamTime } })
  stack.defer(() => net.stop())
  const node = await net.addNode({ args: ['--maxpeers', '5'] })
  const produce = async () =>
    net.produce({ txs: [await USER.call('Token', token(0), 'mint', [USER.address, 1n])] })
  await produce()
  const endpoints = await attach(
    { client: node.webSocket, http: node.http, genesisFile: net.genesisFile, rules: 'hidden' },
    stack,
  )

  /** Sends calls while the head moves, and afterwards. Returns whether the ordinary calls then stay local. */
  const nextBlock = async (): Promise<boolean> => {
    let isMoving = true
    const move = produce()
      .then(() => Promise.all([untilServed(endpoints), sleep(scaled(BLOCK_MS))]))
      .finally(() => (isMoving = false))
    const traffic = async (calls: typeof PROGRAM_CALLS): Promise<void> => {
      while (isMoving) await localShare(endpoints, calls)
    }
    await Promise.all([move, traffic(ORDINARY), traffic(PROGRAM_CALLS)])
    return (await localShare(endpoints, ORDINARY)) === 1
  }
  const blocksUntilLocal = async (): Promise<number> => {
    for (let blocks = 1; blocks <= BLOCKS_MAX; blocks++) if (await nextBlock()) return blocks
    assert.fail(`calls are still forwarded after ${BLOCKS_MAX} blocks`)
  }

  await blocksUntilLocal()
  await nextBlock()
  const osaka = toHex(await untilServed(endpoints))
  net.earliestTime = amsterdamTime
  t.diagnostic(`calls are local again in block ${await blocksUntilLocal()} of Amsterdam`)
  await nextBlock()
  const amsterdam = toHex(await untilServed(endpoints))

  assert.notEqual(await node.rpc('eth_call', METERED, osaka), await node.rpc('eth_call', METERED, amsterdam))
  for (const block of [osaka, amsterdam]) await localShare(endpoints, [...ORDINARY, ...PROGRAM_CALLS], block)
})
