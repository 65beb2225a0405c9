/** The model's accounts, for the genesis of any chain. At full size, they take about 80 MB as JSON. */
import { concat, numberToHex, pad, stringToHex } from 'viem'
import type { Hex } from '#base/lib/bytes.ts'
import { type Alloc, toHex } from '#test/e2e/geth/devnet.ts'
import { MARKER, slotOf, type TokenStandard, wordOf } from '#test/support/native-tokens.ts'
import type { Bytecode } from './bytecode.ts'
import {
  addressOf,
  isNative,
  MULTICALL,
  pool,
  ROUTER,
  type Size,
  token,
  wallet,
  WALLETS,
  WRAPPED_ETHER,
} from './model.ts'

type Account = Alloc[string]

/**
 * - `own` has code that no other token has, and `template` shares its code with many.
 * - `clone` is a minimal proxy (ERC-1167), and `proxy` reads its implementation from storage (ERC-1967).
 * - `absent` has no account, and `invalid` halts. They are the stale entries of wallets' token lists.
 */
type Form = 'own' | 'template' | 'clone' | 'proxy' | 'absent' | 'invalid'

/** The forms of ten consecutive tokens. */
const FORMS = [
  'own',
  'proxy',
  'clone',
  'own',
  'template',
  'clone',
  'own',
  'template',
  'clone',
  'own',
] as const
const TEMPLATES = 50
/** Every proxy among the first 1,000 tokens has an implementation of its own. */
const IMPLEMENTATIONS = { clones: 20, proxies: 100 }
/** The first numbers for `withSuffix`. Tokens with their own code use their rank. */
const SUFFIXES = { implementations: 1_000_000, templates: 2_000_000 }
const IMPLEMENTATION_SLOT = '0x360894a13ba1a3210667c828492db98dca3e2076cc3735a920a3ca505d382bbc'
const PROXY_CODE = concat([
  '0x365f5f375f5f365f7f',
  IMPLEMENTATION_SLOT,
  '0x545af43d5f5f3e6036573d5ffd5b3d5ff3',
])
/** PUSH0 INVALID */
const INVALID_CODE = '0x5ffe'

/** Only the most active wallets hold the native tokens, because each balance takes a slot. */
const NATIVE_HOLDERS = 100

/**
 * Returns the accounts of all contracts and wallets. Each wallet has one ether.
 *
 * @param traders further holders of the native tokens
 */
export function allocOf(size: Size, { runtime }: Bytecode, traders: readonly Hex[] = []): Alloc {
  const alloc: Alloc = { [MULTICALL]: contract(runtime.multicall), [ROUTER]: contract(runtime.router) }
  for (let rank = 0; rank < WALLETS; rank++) alloc[wallet(rank)] = { balance: toHex(10n ** 18n) }

  for (let i = 0; i < IMPLEMENTATIONS.clones + IMPLEMENTATIONS.proxies; i++)
    alloc[implementation(i)] = contract(withSuffix(runtime.token, SUFFIXES.implementations + i))

  const holders = [...traders, ...Array.from({ length: NATIVE_HOLDERS }, (_, rank) => wallet(rank))]
  const native = size.nativeTokens && nativeAccount(size.nativeTokens, holders)
  for (let rank = 0; rank < size.tokens; rank++) {
    const account = native && isNative(rank) ? native : tokenAccount(rank, runtime.token)
    if (account !== undefined) alloc[token(rank, size)] = account
  }
  // Give the predeploy the nonce 0, because no transaction has created it.
  alloc[WRAPPED_ETHER] = { ...alloc[WRAPPED_ETHER], nonce: '0x0' }

  // Half of the pools share their code. Each pays out the token of its own rank, unless that one is stale.
  for (let rank = 0; rank < size.pools; rank++) {
    const code = rank % 2 === 1 ? runtime.pool : withSuffix(runtime.pool, rank)
    const paidOut = isStale(rank) ? WRAPPED_ETHER : token(rank, size)
    alloc[pool(rank)] = { ...contract(code), storage: { [pad('0x0')]: pad(paidOut) } }
  }
  return alloc
}

function tokenAccount(rank: number, code: Hex): Account | undefined {
  switch (formOf(rank)) {
    case 'own':
      return contract(withSuffix(code, rank))
    case 'template':
      return contract(withSuffix(code, SUFFIXES.templates + (rank % TEMPLATES)))
    case 'clone': {
      const target = implementation(rank % IMPLEMENTATIONS.clones)
      return contract(concat(['0x363d3d373d3d3d363d73', target, '0x5af43d82803e903d91602b57fd5bf3']))
    }
    case 'proxy': {
      const index = Math.floor(rank / FORMS.length) % IMPLEMENTATIONS.proxies
      const target = implementation(IMPLEMENTATIONS.clones + index)
      return { ...contract(PROXY_CODE), storage: { [IMPLEMENTATION_SLOT]: pad(target) } }
    }
    case 'invalid':
      return contract(INVALID_CODE)
    case 'absent':
      return undefined
  }
}

/** Returns a native token whose holders have approved the router. */
function nativeAccount(standard: TokenStandard, holders: readonly Hex[]): Account {
  const amount = 10n ** 24n
  const shortText = (text: string): Hex =>
    concat([stringToHex(text, { size: 31 }), numberToHex(2 * text.length, { size: 1 })])
  const storage = {
    [slotOf(standard, 'name')]: shortText('Native token'),
    [slotOf(standard, 'symbol')]: shortText('NAT'),
    [slotOf(standard, 'decimals')]: wordOf(18n),
    [slotOf(standard, 'totalSupply')]: wordOf(amount * BigInt(holders.length)),
  }
  for (const holder of holders) {
    storage[slotOf(standard, 'balances', holder)] = wordOf(amount)
    storage[slotOf(standard, 'allowances', holder, ROUTER)] = wordOf(amount)
  }
  return { balance: '0x0', code: MARKER, storage }
}

function formOf(rank: number): Form {
  if (isStale(rank)) return rank % 4_000 === 777 ? 'absent' : 'invalid'
  return FORMS[rank % FORMS.length] as Form
}

/** Selects one token in 2,000, but none of the most popular. */
function isStale(rank: number): boolean {
  return rank > 2_000 && rank % 2_000 === 777
}

function implementation(index: number): Hex {
  return addressOf(`implementation ${index}`)
}

function contract(code: Hex): Account {
  return { balance: '0x0', nonce: '0x1', code }
}

/** Appends a number that never runs, which gives the code another hash. */
function withSuffix(code: Hex, suffix: number): Hex {
  return concat([code, '0xfe', numberToHex(suffix, { size: 3 })])
}
