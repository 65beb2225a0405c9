/** The workload's genesis: holders of ether and of 16 tokens, and traders who have approved the routers. */
import { createWriteStream } from 'node:fs'
import { pipeline } from 'node:stream/promises'
import { fromHex, type Hex, toHex } from '#base/lib/bytes.ts'
import { createPrng, type Prng } from '#base/lib/prng.ts'
import { type Alloc, genesisJson, toHex as quantity } from '#test/e2e/geth/devnet.ts'
import '#test/support/wasm.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import type { Artifacts } from './artifacts.ts'
import { word, words } from './calls.ts'
import { addressOf, amount, holder, holdersOf, MARKETS, token, TOKENS, type World } from './world.ts'

/** The storage layout of OpenZeppelin's ERC-20. */
const SLOTS = { balances: 0, allowances: 1, totalSupply: 2 }
/** ERC-1967. */
const IMPLEMENTATION_SLOT = '0x360894a13ba1a3210667c828492db98dca3e2076cc3735a920a3ca505d382bbc'
const IMPLEMENTATION = addressOf('implementation')
const PLENTY = 10n ** 30n

/**
 * Writes the genesis file piece by piece, because it has hundreds of megabytes. Returns the number of accounts and slots.
 *
 * @param base the genesis to which the workload's accounts are added
 */
export async function writeGenesis(
  path: string,
  { world, artifacts }: { readonly world: World; readonly artifacts: Artifacts },
  base = genesisJson({}),
): Promise<number> {
  const prng = createPrng('genesis')
  const { alloc: system, ...fields } = base
  const implementation = { balance: '0x0', nonce: '0x1', code: artifacts.token }
  const alloc = { ...(system as Alloc), [IMPLEMENTATION]: implementation }
  let leaves = 0
  const account = (address: Hex, balance: bigint): string => {
    leaves++
    return `,"${address}":{"balance":"${quantity(balance)}"}`
  }
  function* pieces(): Generator<string> {
    yield JSON.stringify({ ...fields, alloc }).slice(0, -'}}'.length)
    for (let i = 0; i < world.holders; i++) yield account(holder(i), amount(prng, 0.001, 100))
    for (const trader of world.traders) yield account(trader, PLENTY)
    for (let i = 0; i < TOKENS; i++) {
      const code = isProxied(i) ? artifacts.proxy : artifacts.token
      yield `,"${token(i)}":{"balance":"0x0","nonce":"0x1","code":"${code}","storage":{`
      yield `"0x${word(SLOTS.totalSupply)}":"0x${word(PLENTY ** 2n)}"`
      for (const [slot, value] of storageOf(i, world, prng)) {
        leaves++
        yield `,"${slot}":"0x${word(value)}"`
      }
      yield '}}'
    }
    yield '}}'
  }
  await pipeline(pieces, createWriteStream(path))
  return leaves
}

/** Every fourth token is behind a proxy, as USDC is. */
function isProxied(tokenIndex: number): boolean {
  return tokenIndex % 4 === 1
}

function* storageOf(tokenIndex: number, world: World, prng: Prng): Generator<readonly [Hex, bigint | Hex]> {
  const { helper, v2Router, v3Router } = world.contracts
  if (isProxied(tokenIndex)) yield [IMPLEMENTATION_SLOT, IMPLEMENTATION]
  for (let i = 0; i < holdersOf(world, tokenIndex); i++)
    yield [slotOf(holder(i), SLOTS.balances), amount(prng, 0.01, 1e5)]
  if (tokenIndex > MARKETS) return
  yield [slotOf(helper, SLOTS.balances), PLENTY]
  for (const trader of world.traders) {
    yield [slotOf(trader, SLOTS.balances), PLENTY]
    for (const router of [v2Router, v3Router])
      yield [slotOf(router, slotOf(trader, SLOTS.allowances)), 2n ** 256n - 1n]
  }
}

/** Returns the slot of `key` in the Solidity mapping at `slot`. */
function slotOf(key: Hex, slot: number | Hex): Hex {
  return toHex(keccak256(fromHex(`0x${words(key, slot)}`)))
}
