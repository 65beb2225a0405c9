/** Encodes the model's requests as JSON-RPC. */
import { concat, encodeAbiParameters, encodeFunctionData, keccak256, pad, parseAbi } from 'viem'
import type { Hex } from '#base/lib/bytes.ts'
import { bodyOf } from '#test/bench/workload/requests.ts'
import { toHex } from '#test/e2e/geth/devnet.ts'
import type { Bytecode } from './bytecode.ts'
import { addressOf, type Draw, MULTICALL, pool, ROUTER, token, wallet, WALLETS } from './model.ts'

const ABI = parseAbi([
  'function aggregate3((address, bool, bytes)[])',
  'function allowance(address, address)',
  'function approve(address, uint256)',
  'function balanceOf(address)',
  'function balances(address, address[])',
  'function decimals()',
  'function getAmountOut(uint256, address[])',
  'function getReserves()',
  'function swap(address, uint256, address[])',
  'function transfer(address, uint256)',
])
/** It has code only through an override. */
const LENS = addressOf('lens')
/** What viem adds to an estimate for a local account. */
const NONCE_AND_FEES = { nonce: '0x0', maxFeePerGas: toHex(3e9), maxPriorityFeePerGas: toHex(1e9) }

type Call = Readonly<Partial<Record<'from' | 'to' | 'data' | 'value' | keyof typeof NONCE_AND_FEES, string>>>

export interface Request extends Pick<Draw, 'kind'> {
  readonly method: 'eth_call' | 'eth_estimateGas'
  readonly call: Call
  readonly overrides?: object
  readonly blockOverrides?: object
  /** Set if it is not made at the block of the other requests. */
  readonly tag?: 'pending'
}

/** Encodes a drawn request. */
export function requestOf(draw: Draw, bytecode: Bytecode): Request {
  const { kind, hasFrom, owner } = draw
  const method = kind === 'estimate' ? 'eth_estimateGas' : 'eth_call'
  const call = { ...(hasFrom && { from: wallet(owner) }), ...callOf(draw, bytecode) }
  if (kind !== 'overrides') return { kind, method, call }
  return { kind, method, call, overrides: overridesOf(draw, bytecode) }
}

/** Returns the body of a request at a block, which is a tag or a hash. */
export function bodyAt({ method, call, overrides, blockOverrides, tag }: Request, block: string): string {
  const body = [method, call, tag ?? block] as const
  if (blockOverrides) return bodyOf([...body, overrides ?? {}, blockOverrides])
  return bodyOf(overrides ? [...body, overrides] : [...body])
}

/** Returns a call that transfers a token. */
export function transfer(to: Hex, recipient: Hex, amount: bigint): { to: Hex; data: Hex } {
  return { to, data: encode('transfer', recipient, amount) }
}

function callOf(draw: Draw, { creation }: Bytecode): Call {
  switch (draw.kind) {
    case 'token':
      return readToken(draw)
    case 'pool':
      return { to: pool(draw.pools[0] as number), data: encode('getReserves') }
    case 'multicall':
    case 'portfolio': {
      const data = encode('balanceOf', wallet(draw.owner))
      const subcalls = draw.tokens.map((rank) => [token(rank, draw), true, data])
      return { to: MULTICALL, data: encode('aggregate3', subcalls) }
    }
    case 'quote':
      return { to: ROUTER, data: encode('getAmountOut', amountOf(draw), draw.pools.map(pool)) }
    case 'swap':
      return draw.variant % 4 === 0 ? swapEther(draw) : swapToken(draw)
    case 'deployless': {
      const args = encodeAbiParameters(
        [{ type: 'bytes' }, { type: 'bytes' }],
        [creation.lens, lensInput(draw)],
      )
      return { data: concat([creation.deployless, args]) }
    }
    case 'overrides':
      return usesLens(draw) ? { to: LENS, data: lensInput(draw) } : swapToken(draw)
    case 'estimate':
      return { ...transactionOf(draw), ...(draw.variant >= 10 && NONCE_AND_FEES) }
  }
}

/** Calls `balanceOf` in 70 % of the variants, `allowance` in 20 % and `decimals` in 10 %. */
function readToken(draw: Draw): Call {
  const to = firstToken(draw)
  if (draw.variant < 14) return { to, data: encode('balanceOf', wallet(draw.owner)) }
  if (draw.variant < 18) return { to, data: encode('allowance', wallet(draw.owner), ROUTER) }
  return { to, data: encode('decimals') }
}

/** Returns a payment, a token transfer, an approval or one of the two swaps. */
function transactionOf(draw: Draw): Call {
  // Some recipients have no account yet.
  const recipient = wallet((7 * draw.owner + 1) % (2 * WALLETS))
  const amount = amountOf(draw)

  switch (draw.variant % 5) {
    case 0:
      return { to: recipient, value: toHex(amount) }
    case 1:
      return transfer(firstToken(draw), recipient, amount)
    case 2:
      return { to: firstToken(draw), data: encode('approve', ROUTER, amount) }
    case 3:
      return swapToken(draw)
    default:
      return swapEther(draw)
  }
}

/** Overrides the code of the lens, or else the sender's ether and its entry in the token's first mapping. */
function overridesOf(draw: Draw, { runtime }: Bytecode): object {
  if (usesLens(draw)) return { [LENS]: { code: runtime.lens } }

  const sender = wallet(draw.owner)
  const slot = keccak256(concat([pad(sender), pad('0x0')]))
  return {
    [sender]: { balance: '0xffffffffffffffffff' },
    [firstToken(draw)]: { stateDiff: { [slot]: pad('0x5') } },
  }
}

function swapToken(draw: Draw): Call {
  return { to: ROUTER, data: encode('swap', firstToken(draw), amountOf(draw), draw.pools.map(pool)) }
}

function swapEther(draw: Draw): Call {
  return { ...swapToken(draw), value: toHex(amountOf(draw)) }
}

function usesLens({ variant }: Draw): boolean {
  return variant % 2 === 1
}

function lensInput(draw: Draw): Hex {
  const tokens = draw.tokens.map((rank) => token(rank, draw))
  return encode('balances', wallet(draw.owner), tokens)
}

function firstToken(draw: Draw): Hex {
  return token(draw.tokens[0] as number, draw)
}

function amountOf({ variant }: Draw): bigint {
  return 10n ** 15n * BigInt(1 + variant)
}

function encode(functionName: (typeof ABI)[number]['name'], ...args: readonly unknown[]): Hex {
  return encodeFunctionData({ abi: ABI, functionName, args } as never)
}
