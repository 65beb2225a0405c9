/**
 * Draws contracts and transactions for comparing `trace_*`. The contracts call and create one another in every
 * way, and end in every way that a frame can.
 */
import { createPrng, type Prng } from '#base/lib/prng.ts'
import type { Alloc, Hex } from '#test/e2e/geth/devnet.ts'
import { fund, Wallet } from '#test/e2e/geth/wallet.ts'

const hex = (value: number | bigint, bytes: number): string => value.toString(16).padStart(2 * bytes, '0')
const push = (value: number | bigint): string => `63${hex(value, 4)}`
const contractAt = (i: number): Hex => `0xc0de${hex(i, 18)}`

/** Each of these ends its frame. */
const ENDINGS = {
  stop: '00',
  'the end of the code': '',
  return: '60075f5260205ff3',
  revert: '60095f526004601cfd',
  'code that starts with 0xef': '60ef5f5360015ff3',
  'code that is too long': '6160015ff3',
  'code that costs too much': '610fff5ff3',
  'self-destruct': '33ff',
  'self-destruct to itself': '30ff',
  'self-destruct to a new account': '61beefff',
  invalid: 'fe',
  'an undefined opcode': '0c',
  'an opcode of a later fork': '4b',
  'a bad jump': '600156',
  'too few operands': '01',
  'too few operands to duplicate': '8f',
  'too few operands to swap': '9f',
  'too few operands to call': '5f5f60015af1',
  'too few operands to log': '60405fa3',
  'too much memory': '63ffffffff51',
  'an offset beyond 64 bits': '5f1951',
  'return data that is not there': '6110005f5f3e',
  'init code that is too long': '61c0015f5ff0',
  'a full stack': '5f'.repeat(1_025),
}
const PRECOMPILES = [1, 2, 4, 6, 8, 9, 0x100]
/** Contracts in each of the three levels. A contract calls only those of higher levels, so its trace is short. */
const LEVEL = Object.keys(ENDINGS).length
const LEVELS = 3

export interface Programs {
  readonly alloc: Alloc
  /** Signs the transactions of the next block. */
  transactions(): Promise<Hex[]>
  /** Draws a call object for trace_call. */
  call(): object
}

export function createPrograms(seed: number | string, transactionsPerBlock = 12): Programs {
  const prng = createPrng(`programs ${seed}`)
  const sender = new Wallet('tracer')
  const delegators = [new Wallet('delegator 1'), new Wallet('delegator 2')]
  const others = delegators.map(({ address }) => address)
  const endings = Object.values(ENDINGS)
  // anvil 1.7.1 refunds an authorization even if its signer does not exist, and would mine an invalid block.
  const alloc: Alloc = fund(sender, ...delegators)
  for (let i = 0; i < LEVEL * LEVELS; i++) {
    const level = Math.floor(i / LEVEL)
    // Most frames of the first levels succeed, so that their effects show in the state diff.
    const ending = level < LEVELS - 1 && prng.chance(0.6) ? ENDINGS.return : endings[i % LEVEL]
    const code = `0x${drawBody(prng, level, level === 0 ? others : [])}${ending}`
    alloc[contractAt(i)] = {
      balance: `0x${hex(prng.pick([0, 50]), 1)}`,
      code,
      storage: { [`0x${hex(1, 32)}`]: `0x${hex(5, 32)}` },
    }
  }
  let drawn = 0
  const drawCall = () => {
    const value = BigInt(prng.pick([0, 0, 3]))
    const gas = prng.chance(0.2) ? BigInt(prng.between(90_000, 130_000)) : 900_000n
    // Long calldata makes the floor of EIP-7623 exceed the gas used.
    const data: Hex = prng.chance(0.15) ? `0x${'ab'.repeat(900)}` : '0x'
    if (prng.chance(0.15))
      return { value, gas: 900_000n, data: `0x${drawBody(prng, 1, [])}${prng.pick(endings)}` as Hex }
    if (prng.chance(0.2)) return { value, gas, data, to: drawAddress(prng, 0, others) }
    return {
      value,
      gas,
      data,
      to: contractAt(prng.chance(0.7) ? drawn++ % LEVEL : prng.between(LEVEL, LEVEL * LEVELS - 1)),
    }
  }
  /** Sets or clears a delegation (EIP-7702), and calls the delegating account in the same transaction. */
  const delegate = async (): Promise<Hex> => {
    const wallet = prng.pick(delegators)
    const to = prng.chance(0.2) ? `0x${hex(0, 20)}` : contractAt(prng.between(2 * LEVEL, 3 * LEVEL - 1))
    const authorizationList = [await wallet.authorize(to as Hex)]
    wallet.nonce++
    return sender.sign({ type: 'eip7702', to: wallet.address, gas: 300_000n, authorizationList })
  }
  return {
    alloc,
    async transactions() {
      const signed = [await delegate()]
      while (signed.length < transactionsPerBlock) signed.push(await sender.sign(drawCall()))
      return signed
    },
    call() {
      const { value, gas, ...rest } = drawCall()
      return { ...rest, from: sender.address, value: `0x${value.toString(16)}`, gas: `0x${gas.toString(16)}` }
    },
  }
}

function drawBody(prng: Prng, level: number, others: readonly Hex[]): string {
  const effects = [
    () => `${push(prng.between(0, 2))}${push(prng.between(0, 2))}55`, // SSTORE, which may earn a refund
    () => `5a${push(prng.between(0, 70))}52`, // MSTORE
    () => '5f60205fa1', // LOG1
    () => '60015f5d', // TSTORE
    () => `${push(prng.between(1, 3))}43034015${push(3)}55`, // BLOCKHASH
  ]
  const frames = [() => drawCallTo(prng, drawAddress(prng, level + 1, others)), () => drawCreation(prng)]
  const kinds = level === LEVELS - 1 ? effects : [...effects, ...frames, ...frames, frames[0], frames[0]]
  const count = level === LEVELS - 1 ? prng.between(0, 1) : prng.between(1, 5)
  return Array.from({ length: count }, () => prng.pick(kinds)?.()).join('')
}

function drawAddress(prng: Prng, level: number, others: readonly Hex[]): Hex {
  if (prng.chance(0.25)) return `0x${hex(prng.pick(PRECOMPILES), 20)}`
  if (prng.chance(0.2)) return prng.pick([`0xabba${hex(prng.between(0, 30), 18)}` as const, ...others])
  return contractAt(prng.between(level * LEVEL, LEVEL * LEVELS - 1))
}

function drawCallTo(prng: Prng, to: Hex): string {
  const opcode = prng.pick(['f1', 'f1', 'f2', 'f4', 'fa'])
  const value = opcode === 'f1' || opcode === 'f2' ? push(prng.pick([0, 0, 1, 1_000])) : ''
  const gas = prng.pick([0, 2_300, 4_000, 30_000, 100_000, 100_000, 100_000])
  return `60205f${push(prng.pick([0, 33]))}5f${value}73${to.slice(2)}${push(gas)}${opcode}50`
}

/** A CREATE2 collides if it runs a second time. The init code is stored at the start of the memory. */
function drawCreation(prng: Prng): string {
  const short = Object.values(ENDINGS).filter((ending) => ending.length <= 32)
  // The last one deploys a contract that self-destructs, and the creator calls it.
  const init = `${prng.pick(['', '6001600155'])}${prng.pick([...short, ...Array(8).fill('6133ff5f526002601ef3')])}`
  const create = `${push(init.length / 2)}5f${push(prng.pick([0, 0, 1, 1_000]))}`
  const thenCall = prng.chance(0.5) ? '5f5f5f5f5f8561fffff150' : ''
  return `7f${init.padEnd(64, '0')}5f52${prng.chance(0.5) ? `${create}f0` : `5f${create}f5`}${thenCall}50`
}
