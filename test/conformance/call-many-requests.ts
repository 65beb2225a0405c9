/** The contracts and requests of call-many.test.ts. No result depends on a block's hash, which changes with geth's version. */
import * as fc from 'fast-check'
import { type Alloc, type Hex, toHex } from '#test/e2e/geth/devnet.ts'
import { Wallet } from '#test/e2e/geth/wallet.ts'

const address = (n: number): Hex => `0x${n.toString(16).padStart(40, '0')}`
const word = (n: number): Hex => `0x${n.toString(16).padStart(64, '0')}`
/** Builds code that returns one word for each piece of code. */
const returning = (...pieces: string[]): Hex =>
  `0x${pieces.map((piece, i) => `${piece}61${word(32 * i).slice(-4)}52`).join('')}61${word(32 * pieces.length).slice(-4)}5ff3`

export const PAYER = new Wallet('payer')
export const COUNTER = address(0xc0de01)
export const OTHER = address(0xbeef)
const [BLOCK, FEES, BALANCES, HASHES, REVERTER, FACTORY, DESTROYED, POOR] = [2, 3, 4, 5, 6, 7, 8, 9].map(
  (n) => address(0xc0de00 + n),
) as [Hex, Hex, Hex, Hex, Hex, Hex, Hex, Hex]
const from = PAYER.address
const GWEI = 10 ** 9

export const CONTRACTS: Alloc = {
  [COUNTER]: { balance: '0x0', code: returning('5f54600101805f55'), storage: { [word(0)]: word(10) } },
  // NUMBER, TIMESTAMP, COINBASE, PREVRANDAO, GASLIMIT, BLOBBASEFEE
  [BLOCK]: { balance: '0x0', code: returning('43', '42', '41', '44', '45', '4a') },
  // GAS, GASPRICE, BASEFEE, BLOBHASH
  [FEES]: { balance: '0x0', code: returning('5a', '3a', '48', '5f49') },
  // Of the caller, the beneficiary and OTHER.
  [BALANCES]: { balance: '0x0', code: returning('3331', '4131', '61beef31') },
  // Block 1's hash if it is small, and whether block 1000 has one.
  [HASHES]: { balance: '0x0', code: returning('600140806101001102', '6103e84015') },
  [REVERTER]: { balance: '0x0', code: '0x365f5f37365ffd' },
  // Creates a contract from its input, and returns the address.
  [FACTORY]: { balance: '0x0', code: returning('365f5f37365f34f0') },
  [DESTROYED]: { balance: '0x5', code: '0x61beefff' },
  [POOR]: { balance: toHex(100_000 * GWEI) },
}

type Request = readonly [method: string, ...params: unknown[]]
const many = (transactions: readonly object[], ...rest: unknown[]): Request => [
  'eth_callMany',
  [{ transactions }],
  ...rest,
]
const bundles = (...list: unknown[]): Request => ['eth_callMany', list]
const count = { to: COUNTER }
const block = { to: BLOCK }
const balances = { from, to: BALANCES }
const hashes = { to: HASHES }
const fees = (fields: object): object => ({ from, to: FEES, ...fields })
const reverting = (hex: string): object => ({ to: REVERTER, input: `0x${hex}` })
const errorString = (text: Buffer): string =>
  `08c379a0${word(32).slice(2)}${word(text.length).slice(2)}${text.toString('hex').padEnd(64, '0')}`
const BLOB = `0x01${'ab'.repeat(31)}`
const AUTHORIZATION = await new Wallet('authority').account.signAuthorization({
  address: COUNTER,
  chainId: 0,
  nonce: 0,
})
const authorizationList = [
  {
    address: COUNTER,
    chainId: '0x0',
    nonce: '0x0',
    yParity: toHex(AUTHORIZATION.yParity ?? 0),
    r: toHex(BigInt(AUTHORIZATION.r)),
    s: toHex(BigInt(AUTHORIZATION.s)),
  },
]
const AUTHORITY = new Wallet('authority').address
const REVERTS = [
  '', 'ff', '6f6b', 'efbbbf61', 'deadbeef', '08c379a0', `08c379a0${word(0).slice(2)}`, `08c379a0${word(64).slice(2)}${word(1).slice(2)}`,
  ...['', 'no', 'revert: revert: no', '\u00e9'].map((text) => errorString(Buffer.from(text))),
  errorString(Buffer.from([0x61, 0xff])), errorString(Buffer.from('short')).slice(0, -54), errorString(Buffer.from('short')).slice(0, -56),
  ...[0, 1, 2, 0x11, 0x12, 0x21, 0x22, 0x31, 0x32, 0x41, 0x51, 0x1234].map((code) => `4e487b71${word(code).slice(2)}`),
] // biome-ignore format: one table
const HALTS = [
  'fe', '0c', '01', '80', '90', '5f56', '5b5f56', '5b5f5f56', '637fffffff51', '63ffffffff51', '5f1951', '60015f5f3e', '60ef5f5360015ff3', '6160015ff3',
  '6160005ff3', '61c0015f5ff0', 'e6', '5f5f55'.repeat(200),
] // biome-ignore format: one table

export const EDGE_CASES: Readonly<Record<string, Request>> = {
  'an account': ['eth_getAccountInfo', from, 'latest'],
  'a contract at an older block': ['eth_getAccountInfo', DESTROYED, '0x1'],
  'an absent account': ['eth_getAccountInfo', address(0x404), { blockNumber: '0x0' }],
  'state carries across calls and bundles': bundles({ transactions: [count, count] }, { transactions: [] }, { transactions: [count] }),
  'no bundles': bundles(),
  'only empty bundles': ['eth_callMany', [{ transactions: [] }], null, { [COUNTER]: { state: {}, stateDiff: {} } }],
  'a bundle without transactions': bundles({}),
  'a list in place of the bundles': ['eth_callMany', { transactions: [] }],
  ...Object.fromEntries(
    [-2, -1, 0, 1, 3, 4, 2 ** 40, '0x1', 0.5, null].map((transactionIndex) => [
      `transactionIndex ${transactionIndex}`,
      many([count, balances], { blockNumber: '0x2', transactionIndex }),
    ]),
  ),
  'index 0 of an empty block': many([balances], { blockNumber: '0x1', transactionIndex: 0 }),
  'index 1 of an empty block': many([balances], { blockNumber: '0x1', transactionIndex: 1 }),
  'the genesis block': many([count, block], { blockNumber: 'earliest', transactionIndex: 0 }),
  'a block in an object': many([count], { blockNumber: { blockNumber: '0x2' } }),
  'unknown fields of the context': many([count], { BlockNumber: '0x1', blockHash: word(1) }),
  'a block in place of the context': many([count], 'latest'),
  'block overrides last for one bundle': bundles(
    { transactions: [block], blockOverride: { number: '0x9', time: '0x1', gasLimit: '0x2', feeRecipient: OTHER, prevRandao: word(3), blobBaseFee: '0x4' } },
    { transactions: [block] },
    { transactions: [block], blockOverride: { blockNumber: 9, timestamp: 1, coinbase: OTHER, random: word(3), difficulty: '0x5', beaconRoot: word(1) } },
  ),
  'block hashes last': bundles(
    { transactions: [], blockOverride: { blockHash: { 1: word(6) } } },
    { transactions: [hashes], blockOverride: { number: 1001, blockHash: { 1: word(7) } } },
    { transactions: [hashes] },
    { transactions: [hashes], blockOverride: { number: 1001, blockHash: { 1000: word(8) } } },
  ),
  'state overrides apply once': many([count, count], null, { [COUNTER]: { stateDiff: { [word(0)]: word(99) } } }),
  'replaced storage': many([count, count], {}, { [COUNTER]: { state: {} } }),
  'both kinds of storage': ['eth_callMany', [{ transactions: [] }, { transactions: [count] }], {}, { [COUNTER]: { state: {}, stateDiff: {} } }],
  'an overridden precompile': many([{ to: address(4), input: '0x01' }, { to: OTHER, input: '0x01' }], {}, {
    [address(4)]: { code: '0xfe', movePrecompileToAddress: OTHER },
  }),
  'a delegation as code': many([{ to: OTHER }], {}, { [OTHER]: { code: `0xef0100${COUNTER.slice(2)}` } }),
  'a short delegation': many([count], {}, { [OTHER]: { code: '0xef01' } }),
  'a delegation of another version': many([count], {}, { [OTHER]: { code: `0xef0101${COUNTER.slice(2)}` } }),
  'nonces are ignored, and count up': many([{ from, nonce: '0x63', input: returning('30') }, { from, input: '0xfe' }, { from, input: returning('30') }]),
  'the highest nonce': many([{ from: OTHER, to: OTHER }, { from: OTHER, to: OTHER }], {}, { [OTHER]: { nonce: '0xfffffffffffffffe' } }),
  'a sender with code': many([{ from: COUNTER, to: COUNTER }]),
  'value moves, and fees do not': many([{ from, to: OTHER, value: '0x5', gasPrice: toHex(9 * GWEI) }, { to: DESTROYED }, balances]),
  'too little for the value': many([{ to: OTHER, value: '0x1' }]),
  'too little for the value, with a price': many([count, { to: OTHER, value: '0x1', gasPrice: '0x1' }]),
  'gas limits': many([{}, { gas: '0x10000' }, { gas: '0xffffffff' }, { from: POOR, gasPrice: toHex(GWEI) }, { from: OTHER, gas: '0x10000', gasPrice: toHex(GWEI) }].map(fees)),
  'prices': many(
    [{ gasPrice: '0x1' }, { maxFeePerGas: '0x0' }, { maxFeePerGas: toHex(9 * GWEI) }, { maxPriorityFeePerGas: '0x7' }, { maxFeePerGas: toHex(GWEI), maxPriorityFeePerGas: toHex(GWEI) }].map((price) => fees({ gas: 99_999, ...price })),
  ),
  'an overridden base fee and gas limit': bundles({ transactions: [fees({}), fees({ maxFeePerGas: '0x9' })], blockOverride: { baseFee: 7, gasLimit: 99_999 } }),
  'blobs': many([fees({ blobVersionedHashes: [BLOB] }), { blobVersionedHashes: [BLOB], input: returning('5f49') }]),
  'an authorization': many([{ to: AUTHORITY, authorizationList }, { to: AUTHORITY }, { authorizationList }]),
  'an access list': many([fees({ accessList: [{ address: OTHER, storageKeys: [word(1)] }] })]),
  ...Object.fromEntries(
    Object.entries({
      'too little gas': { gas: '0x5207' },
      'too little gas for the calldata': { gas: 22_000, input: `0x${'ff'.repeat(50)}` },
      'a price that nothing pays for': { from: address(0x404), gasPrice: '0x1' },
      'both kinds of price': { gasPrice: '0x0', maxFeePerGas: '0x0' },
      'a fee cap below the base fee': { maxFeePerGas: '0x1' },
      'a tip above the fee cap': { maxFeePerGas: toHex(GWEI), maxPriorityFeePerGas: toHex(2 * GWEI) },
      'a price of 129 bits': { gasPrice: toHex(2n ** 128n) },
      'another chain': { chainId: '0x1' },
      'two inputs': { input: '0x01', data: '0x02' },
      'too much initcode': { to: null, input: `0x${'00'.repeat(49_153)}` },
      'no blob hashes': { blobVersionedHashes: [] },
      'a blob fee cap alone': { maxFeePerBlobGas: '0x1' },
      'a low blob fee cap': { blobVersionedHashes: [BLOB], maxFeePerBlobGas: '0x0' },
      'a blob of another version': { blobVersionedHashes: [word(1)] },
      'too many blobs': { blobVersionedHashes: Array(7).fill(BLOB) },
      'no authorizations': { authorizationList: [] },
    }).map(([name, fields]) => [name, bundles({ transactions: [count] }, { transactions: [count, fees(fields)] })]),
  ),
  'reverts': many(REVERTS.map(reverting)),
  'halts': many(HALTS.map((code) => ({ input: `0x${code}`, gas: 90_000 }))),
  'failing precompiles': many([{ to: address(1), gas: 21_001 }, ...[6, 8, 9, 10, 11].map((n) => ({ to: address(n), input: `0x${'ff'.repeat(64)}` }))]),
} // biome-ignore format: one table

const sometimes = <T>(arbitrary: fc.Arbitrary<T>, oneIn: number): fc.Arbitrary<T | undefined> =>
  fc.oneof({ arbitrary: fc.constant(undefined), weight: oneIn - 1 }, { arbitrary, weight: 1 })
const quantities = (...values: number[]) => fc.constantFrom(...values.map(toHex))
const hexOf = (bytes: Uint8Array): string => Buffer.from(bytes).toString('hex')
const anyAddress = fc.constantFrom(from, OTHER, AUTHORITY, address(2), address(5), ...Object.keys(CONTRACTS))
const price = quantities(0, 1, GWEI, 2 * GWEI, 50 * GWEI)
/** Random instructions after some operands. BLOCKHASH is left out, because reth may know later blocks. */
const anyCode = fc.oneof(
  fc
    .tuple(
      fc.array(fc.constantFrom('5f', '6001', '6020', '5f19', '30', '61beef', '62c0de01'), { maxLength: 9 }),
      fc.uint8Array({ maxLength: 3 }),
    )
    .map(
      ([operands, code]) =>
        `0x${operands.join('')}${hexOf(code.filter((byte) => byte !== 0x40))}${returning('5a').slice(2)}`,
    ),
  fc.constantFrom(
    ...[...REVERTS, ...HALTS.slice(0, 6), '33ff', '60015f55'].map((code) => `0x${code}`),
    returning('30'),
  ),
)
const call = fc.record({
  from: fc.oneof(fc.constant(from), sometimes(anyAddress, 2)),
  to: fc.option(anyAddress, { freq: 5 }),
  input: sometimes(anyCode, 2),
  value: sometimes(quantities(0, 1, GWEI), 5),
  nonce: sometimes(quantities(0, 6), 8),
  // The block's gas limit is above the gas cap, which only Drover applies to a call with a price and no gas limit.
  gas: quantities(60_000, 100_000, 200_000, 1_000_000),
  gasPrice: sometimes(price, 8),
  maxFeePerGas: sometimes(price, 16),
  maxPriorityFeePerGas: sometimes(price, 16),
  accessList: sometimes(fc.constant([{ address: COUNTER, storageKeys: [word(0)] }]), 8),
  blobVersionedHashes: sometimes(fc.constant([BLOB]), 16),
  authorizationList: sometimes(fc.constant(authorizationList), 12),
})
const slots = fc.dictionary(fc.constantFrom(word(0), word(1)), fc.constantFrom(word(0), word(7)))
const bundle = fc.record({
  transactions: fc.array(call, { maxLength: 4 }),
  blockOverride: sometimes(
    fc.record(
      {
        time: quantities(0, 2 ** 40),
        gasLimit: quantities(0, 70_000),
        baseFee: price,
        coinbase: anyAddress,
        blobBaseFee: price,
      },
      { requiredKeys: [] },
    ),
    3,
  ),
})

export const drawnParams = fc.tuple(
  fc.array(bundle, { minLength: 1, maxLength: 3 }),
  fc.record(
    {
      blockNumber: fc.constantFrom('0x1', '0x2', 'latest'),
      transactionIndex: fc.integer({ min: -1, max: 4 }),
    },
    { requiredKeys: [] },
  ),
  fc.dictionary(
    anyAddress,
    fc.record({
      balance: sometimes(quantities(0, 10 ** 15), 3),
      nonce: sometimes(quantities(0, 5), 3),
      code: sometimes(anyCode, 2),
      state: sometimes(slots, 6),
      stateDiff: sometimes(slots, 40),
    }),
    { maxKeys: 3 },
  ),
)
