import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { fromHex } from '#base/lib/bytes.ts'
import { parseGenesis } from '#ethereum/chain/fork/genesis-file.ts'
import { withHash } from '#ethereum/chain/header/header-rlp.ts'
import { headerJson } from '#ethereum/rpc/encode/encode.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import { chooseProvenStart, type StartDeps } from './start-block.ts'

const HEAD = 1_000

const GENESIS = parseGenesis(
  JSON.stringify({ config: { chainId: 1 }, gasLimit: 1, difficulty: 1, alloc: {} }),
)

/**
 * Chooses a start block beside an archive node whose sources prove only its newest `provableDepth` blocks.
 *
 * @param quietUntil the blocks up to this one change no state, so that every source proves them
 */
async function choose(provableDepth: number, finalized: number | undefined, quietUntil = 0) {
  const blockAt = async (_method: string, [tag]: readonly unknown[]) => {
    const number = Number(tag)
    const stateRoot = fromHex(`0x${String(Math.max(number, quietUntil)).padStart(64, '0')}`)
    return { ...(headerJson(withHash({ ...GENESIS.header, number, stateRoot })) as object), transactions: [] }
  }
  const client = {
    call: blockAt,
    request: async (...call: Parameters<typeof blockAt>) => ({ result: await blockAt(...call) }),
  }

  const tried: number[] = []
  const deps = {
    profile: {
      now: () => ({ witness: { kind: 'offered' }, blocks: { kind: 'offered', oldest: 0 } }),
      servesState: () => true,
    },
    retention: { oldest: async () => ({ withValues: 0, withProofs: HEAD }) },
    async tryBlock({ number }: { readonly number: number }) {
      tried.push(number)
      const isProven = number > HEAD - provableDepth || number <= quietUntil
      return isProven ? { kind: 'proven' } : { kind: 'failed', reason: 'refused' }
    },
  }

  const start = await chooseProvenStart(client as ExecutionClient, deps as unknown as StartDeps, {
    head: HEAD,
    finalized,
  })
  return { number: start.number, tried }
}

test('chooseProvenStart takes the finalized block only if it is near the head', async () => {
  assert.equal((await choose(HEAD, HEAD - 95)).number, HEAD - 95)
  assert.equal((await choose(HEAD, HEAD - 450)).number, HEAD - 64)
})

test('chooseProvenStart ends at a block whose child it has proven, after a few trials, however far the sources reach', async () => {
  for (const finalized of [undefined, HEAD - 1, HEAD - 95, HEAD - 450])
    for (let depth = 1; depth <= 130; depth++) {
      const { number, tried } = await choose(depth, finalized)
      assert.ok(number >= HEAD - depth && number < HEAD, `depth ${depth}: ${number}`)
      assert.equal(tried.at(-1), number + 1)
      assert.ok(tried.length <= 8, `${tried}`)
    }
})

test('chooseProvenStart is not misled by blocks that change no state', async () => {
  const { number } = await choose(10, undefined, HEAD - 40)
  assert.ok(number >= HEAD - 10, `${number}`)
})

test('chooseProvenStart fails with the reason if not even the head can be proven', async () => {
  await assert.rejects(choose(0, HEAD - 450), {
    code: 'master/client-error',
    message: /no source proves block 1000. refused/,
  })
})
