/** The addresses, storage and factories of native tokens, written apart from the code under test. */
import {
  concat,
  encodeAbiParameters,
  encodeFunctionData,
  keccak256,
  numberToHex,
  pad,
  parseAbi,
  stringToHex,
} from 'viem'
import type { Hex } from '#base/lib/bytes.ts'
import type { Alloc } from '#test/e2e/geth/devnet.ts'

export const TOKEN_STANDARDS = {
  B20: {
    prefix: '0xb2000000000000000000',
    namespace: 'base.b20',
    factory: '0xb20f000000000000000000000000000000000000',
    registry: {
      address: '0x8453000000000000000000000000000000000001',
      namespace: 'base.activation_registry',
    },
  },
  CAS20: {
    prefix: '0xca520000000000000000',
    namespace: 'bsc.cas20',
    factory: '0xca5f000000000000000000000000000000000000',
    registry: { address: '0x7020000000000000000000000000000000000001', namespace: 'bsc.activation_registry' },
  },
} as const
export type TokenStandard = keyof typeof TOKEN_STANDARDS

export const VARIANTS = { asset: 0, stablecoin: 1 } as const
export const MARKER = '0xef'
const FIELDS = { name: 0n, symbol: 1n, totalSupply: 3n, balances: 4n, allowances: 5n }

const TOKEN_ABI = parseAbi([
  'function name()',
  'function symbol()',
  'function decimals()',
  'function totalSupply()',
  'function supplyCap()',
  'function balanceOf(address)',
  'function allowance(address, address)',
  'function approve(address, uint256)',
  'function transfer(address, uint256)',
  'function mint(address, uint256)',
])

export interface NewToken {
  readonly name: string
  readonly symbol: string
  /** Only an asset has them. */
  readonly decimals?: number
}

/** Encodes a call to a token. */
export function tokenInput(
  functionName: (typeof TOKEN_ABI)[number]['name'],
  ...args: readonly unknown[]
): Hex {
  return encodeFunctionData({ abi: TOKEN_ABI, functionName, args } as never)
}

/** Returns the address of a token, which ends in the first nine bytes of `hash`. */
export function tokenAddress(standard: TokenStandard, variant: number, hash: Hex): Hex {
  return concat([
    TOKEN_STANDARDS[standard].prefix,
    numberToHex(variant, { size: 1 }),
    hash.slice(0, 20) as Hex,
  ])
}

/** Returns the slot of a token's field, or with keys that of an entry in its mapping. */
export function slotOf(
  standard: TokenStandard,
  field: keyof typeof FIELDS | 'decimals',
  ...keys: Hex[]
): Hex {
  const { namespace } = TOKEN_STANDARDS[standard]
  if (field === 'decimals') return wordOf(rootOf(`${namespace}.asset`))
  return entrySlot(wordOf(rootOf(namespace) + FIELDS[field]), keys)
}

/** Returns the slot of a word of the long string whose length is at `slot`. */
export function textSlot(slot: Hex, index: number): Hex {
  return wordOf(BigInt(keccak256(slot)) + BigInt(index))
}

/** Returns the account of the registry in which both variants are activated, so that anybody can create tokens. */
export function activationAlloc(standard: TokenStandard): Alloc {
  const { namespace, registry } = TOKEN_STANDARDS[standard]
  const features = Object.keys(VARIANTS).map((variant) => keccak256(stringToHex(`${namespace}_${variant}`)))
  const slots = features.map((feature) => entrySlot(wordOf(rootOf(registry.namespace)), [feature]))
  const storage = Object.fromEntries(slots.map((slot) => [slot, wordOf(1n)]))
  return { [registry.address]: { balance: '0x0', code: MARKER, storage } }
}

/** Returns the call with which `creator` has the factory create a token and make `calls` to it, and the token's address. */
export function creationOf(
  standard: TokenStandard,
  { name, symbol, decimals }: NewToken,
  { creator, calls }: { readonly creator: Hex; readonly calls: readonly Hex[] },
): { readonly to: Hex; readonly data: Hex; readonly token: Hex } {
  const variant = decimals === undefined ? VARIANTS.stablecoin : VARIANTS.asset
  const types = ['uint8', 'string', 'string', 'address', decimals === undefined ? 'string' : 'uint8']
  const struct = { type: 'tuple', components: types.map((type) => ({ type })) }
  const params = encodeAbiParameters([struct], [[1, name, symbol, creator, decimals ?? 'USD']])

  const salt = keccak256(params)
  const abi = parseAbi([`function create${standard}(uint8, bytes32, bytes, bytes[])`] as string[])
  return {
    to: TOKEN_STANDARDS[standard].factory,
    data: encodeFunctionData({ abi, args: [variant, salt, params, calls] }),
    token: tokenAddress(standard, variant, keccak256(concat([pad(creator), salt]))),
  }
}

/** Returns a number as a storage word. */
export function wordOf(value: bigint): Hex {
  return numberToHex(value, { size: 32 })
}

function entrySlot(mapping: Hex, keys: readonly Hex[]): Hex {
  return keys.reduce((slot, key) => keccak256(concat([pad(key), slot])), mapping)
}

/** ERC-7201 */
function rootOf(namespace: string): bigint {
  return BigInt(keccak256(wordOf(BigInt(keccak256(stringToHex(namespace))) - 1n))) & ~0xffn
}
