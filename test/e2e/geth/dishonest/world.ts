/** A small chain, and the ways in which a lying node can falsify its second block. */
import { fromRlp, keccak256, toRlp } from 'viem'
import { type BuiltBlock, Devnet, type Hex } from '#test/e2e/geth/devnet.ts'
import { fund, Wallet } from '#test/e2e/geth/wallet.ts'
import type { Lie } from './proxy.ts'

export const PAYER = new Wallet('payer').address
/** An account with the payer's balance and nonce, so that it could have sent the same transactions. */
export const DOUBLE = new Wallet('double').address
const [PAYEE, NEWCOMER, COUNTER] = ['aa', 'bb', 'cc'].map((byte) => `0x${byte.repeat(20)}`) as [Hex, Hex, Hex]
/**
 * These digits occur nowhere else, so a lie can find them in every kind of response, even within a trie node.
 */
const BALANCE = '1ba1a2ce1ba1a2ce'
const COUNT = '2c0c072c0c072c0c'
const LOGGED = '3106ed3106ed3106'
/** Adds one to slot 0, and logs slot 1. */
const COUNTER_CODE = '0x5f546001015f556001545f5260205fa0'

const word = (digits: string): string => `0x${digits.padStart(64, '0')}`

/**
 * Starts a real geth with one empty, finalized block. `pay` adds the block that the lies falsify.
 *
 * @param options.hasPeerPort if true, geth also serves snap/1
 */
export async function startWorld({ hasPeerPort = false } = {}): Promise<{
  readonly net: Devnet
  pay(): Promise<BuiltBlock>
}> {
  const payer = new Wallet('payer')
  const storage = { [word('0')]: word(COUNT), [word('1')]: word(LOGGED) }
  const net = await Devnet.start({
    alloc: {
      ...fund(payer, new Wallet('double')),
      [PAYEE]: { balance: `0x${BALANCE}` },
      [COUNTER]: { balance: '0x0', code: COUNTER_CODE, storage },
    },
    nodes: 0,
  })
  await net.addNode(
    hasPeerPort ? { kind: 'ordinary', args: ['--http.api', 'eth,net,web3,debug,admin,testing'] } : {},
  )
  const { hash } = await net.produce()
  return {
    net,
    async pay() {
      const txs = await Promise.all(
        [PAYEE, NEWCOMER, COUNTER].map((to) => payer.sign({ to, value: 1n, gas: 100_000n })),
      )
      return net.produce({ txs, safe: hash, finalized: hash })
    },
  }
}

const replacing =
  (truth: string | RegExp, lie: string): Lie =>
  (json) =>
    json.replaceAll(truth, lie)
const altering = (digits: string): Lie => replacing(digits, `7${digits.slice(1)}`)

export const LIES = {
  'changes a balance': altering(BALANCE),
  'changes a slot': altering(COUNT),
  'changes a slot that is logged': altering(LOGGED),
  'changes a log': replacing(`"data":"${word(LOGGED)}"`, `"data":"${word('7')}"`),
  'changes a receipt': replacing('"status":"0x1"', '"status":"0x0"'),
  'changes a transaction': replacing('"value":"0x1"', '"value":"0x7"'),
  'changes a sender': replacing(`"from":"${PAYER}"`, `"from":"${DOUBLE}"`),
  'drops an account': (json) =>
    JSON.stringify(JSON.parse(json.replaceAll(`"0x${BALANCE}"`, '"0x0"')), (_, value: unknown) =>
      Array.isArray(value) ? value.filter((node) => !String(node).includes(BALANCE)) : value,
    ),
  'adds an account': (json, { method, params }) => {
    if (method === 'debug_executionWitness')
      return json.replace('"state":[', `"state":["${newcomersLeaf()}",`)
    if (params[0] !== NEWCOMER) return json
    if (method === 'eth_getBalance') return '"0x7"'
    return json.replace('],"balance":"0x0"', `,"${newcomersLeaf()}"],"balance":"0x7"`)
  },
} as const satisfies Readonly<Record<string, Lie>>

type Item = Hex | readonly Item[]
type RawBlock = readonly [header: Item[], transactions: Hex[], ommers: Item[], withdrawals: Item[]]

const inRawBlocks =
  (change: (block: RawBlock) => Item): Lie =>
  (json, { method }) =>
    method === 'debug_getRawBlock'
      ? JSON.stringify(toRlp(change(fromRlp(JSON.parse(json) as Hex) as unknown as RawBlock)))
      : json
/** A master stops requesting raw blocks if its probe cannot decode that of the head, which has transactions. */
const inEmptyBlocks = (change: (block: RawBlock) => Item): Lie =>
  inRawBlocks((block) => (block[1].length === 0 ? change(block) : block))
const flipLastBit = (bytes: Hex): Hex => `${bytes.slice(0, -1)}${bytes.endsWith('0') ? 1 : 0}` as Hex

/** Lies that leave the JSON of a block as it is. */
export const RAW_BLOCK_LIES = {
  'changes a signature': inRawBlocks((block) => block.with(1, block[1].map(flipLastBit))),
  'drops a transaction': inRawBlocks((block) => block.with(1, block[1].slice(0, -1))),
  'adds an ommer': inRawBlocks((block) => block.with(2, [block[0]])),
  'adds a withdrawal': inRawBlocks((block) => block.with(3, [['0x01', '0x01', PAYER, '0x01']])),
  'changes the header': inEmptyBlocks((block) => block.with(0, block[0].with(2, PAYER))),
  'adds an unknown transaction type': inEmptyBlocks((block) => block.with(1, ['0x6001'])),
  'appends a field': inEmptyBlocks((block) => [...block, []]),
} as const satisfies Readonly<Record<string, Lie>>

/** Changes the chain config that the node reports. */
export const inConfig =
  (change: object): Lie =>
  (json, { method }) =>
    method === 'admin_nodeInfo' || method === 'debug_chainConfig'
      ? JSON.stringify(JSON.parse(json), (_, value) => (value?.chainId ? { ...value, ...change } : value))
      : json

/** Makes the chain one for which no release has rules. */
export const WITHOUT_RULES = inConfig({ parlia: {} })

const inRawReceipts =
  (change: (receipts: Hex[]) => Hex[]): Lie =>
  (json, { method }) =>
    method === 'debug_getRawReceipts' ? JSON.stringify(change(JSON.parse(json))) : json

/** Lies that leave the JSON of receipts as it is. */
export const RAW_RECEIPT_LIES = {
  'changes a raw log': inRawReceipts((all) => all.map((one) => one.replace(LOGGED, COUNT) as Hex)),
  'drops a raw receipt': inRawReceipts((all) => all.slice(0, -1)),
} as const satisfies Readonly<Record<string, Lie>>

/** Encodes a trie leaf directly below the root, with a balance of 7. */
function newcomersLeaf(): Hex {
  return toRlp([
    `0x3${keccak256(NEWCOMER).slice(3)}`,
    toRlp(['0x', '0x07', keccak256('0x80'), keccak256('0x')]),
  ])
}
