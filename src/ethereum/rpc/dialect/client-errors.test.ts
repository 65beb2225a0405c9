import assert from 'node:assert/strict'
import { test } from 'node:test'
import { EMPTY_CODE_HASH } from '#ethereum/chain/state-view.ts'
import { EMPTY_TRIE_ROOT } from '#ethereum/chain/trie/trie-root.ts'
import type { RpcError } from '#ethereum/rpc/server/errors.ts'
import { classifyError, hasUnknownMessage, toGethError } from './client-errors.ts'
import { toGethResult } from './client-results.ts'
import { ERROR_TABLE, type ErrorKind } from './error-table.ts'

const HASH = `0x${'ab'.repeat(32)}`
const NO_METHOD = '-32601 the method eth_test does not exist/is not available'
const NO_FUNDS = 'insufficient funds for gas * price + value'

/**
 * Errors as `code message`, by kind. Each list starts with geth's error, and the others must translate to it.
 * The code -32000 is left out.
 */
const CASES: Readonly<Record<Exclude<ErrorKind, 'reverted'>, readonly (readonly string[])[]>> = {
  unsupported: [
    [
      NO_METHOD,
      '-32601 Method not found',
      '-32604 Method not enabled',
      "-32600 The method 'eth_test' is found but the namespace 'Eth' is disabled for http://10.0.0.1:8545.",
      'debug_executionWitness requires commitment history: restart the node',
      '-32603 unimplemented',
      '-32602 data did not match any variant of untagged enum EthRpcCall',
    ],
  ],
  unknownBlock: [
    ['header found, but block body is missing'],
    [
      'header not found',
      '-32001 block not found: 0x99',
      'Block not found',
      '-39001 Unknown block',
      '-32001 153 could not be found',
      `block ${HASH.slice(2)} not found`,
      `-32603 hash ${HASH.slice(2)} is not currently canonical`,
      '-32602 BlockOutOfRangeError: block height is 1 but requested was 65535',
      '-32001 Resource not found',
      'Received invalid block tag 153. Latest block number is 1',
    ],
    [`header #[${Array(32).fill(171).join(' ')}] not found`],
    [`block {<nil> ${HASH} false} not found`],
  ],
  prunedState: [
    ['missing trie node 12ab (path ) state 0x12ab is not available'],
    ['state not available: historical state 0x12ab'],
    [
      'historical state is not available',
      '-32603 state at block #7 is pruned',
      '-32602 distance to target block exceeds maximum proof window',
      'World state unavailable',
      'requested block is outside the head-capture witness cache window',
      `-32002 No state available for block 7 (${HASH})`,
      'old data not available due to pruning',
      'eth_getProof requires commitment history',
    ],
  ],
  prunedHistory: [
    ['transaction indexing is in progress'],
    [
      '4444 pruned history unavailable',
      '4444 pruned history unavailable: requested 1, earliest available 9',
      '4444 Pruned history unavailable',
      '4444 Block 7 pruned history unavailable',
    ],
  ],
  overloaded: [
    ['-32005 server is busy, try again later', '-32009 Server is busy, try again later'],
    ['-32005 over rate limit', '-32016 over rate limit'],
  ],
  unavailable: [
    ['-32005 node is syncing', 'Node is syncing'],
    [
      '-32005 historical state is temporarily unavailable during pipeline sync',
      '-32603 historical state is temporarily unavailable during pipeline sync',
    ],
    ['-32005 initial sync is still in progress', '-32008 Initial sync is still in progress'],
  ],
  timeout: [
    ['-32002 request timed out', '-32603 Timeout expired', '-32016 Request was canceled'],
    ['execution aborted (timeout = 5s)'],
    ['execution timeout'],
  ],
  unbounded: [], // only Drover reports it
  tooLarge: [['-32003 response too large', '-32008 Response is too big']],
  alreadyKnown: [
    [
      'already known',
      'Known transaction',
      '-32010 AlreadyKnown',
      'ALREADY_EXISTS: already known',
      'INTERNAL_ERROR: existing txn with same hash',
      '-32003 transaction already imported',
    ],
  ],
  nonceTooLow: [
    ['nonce too low: next nonce 70, tx nonce 0'],
    ['nonce too low', '-32001 Nonce too low', 'INTERNAL_ERROR: nonce too low', '-32010 OldNonce, Current: 7'],
  ],
  poolConflict: [
    ['replacement transaction underpriced', 'Replacement transaction underpriced', 'ReplacementNotAllowed'],
    ['address already reserved', 'pending transaction type conflict'],
  ],
  poolPolicy: [
    ['txpool is full', '-32003 txpool is full', 'INTERNAL_ERROR: pending sub-pool is full'],
    ['transaction underpriced', 'FEE_TOO_LOW: underpriced', '-32010 FeeTooLowToCompete'],
    ['transaction gas price below minimum', '-32009 Gas price below configured minimum gas price'],
    [
      'tx fee (2.10 ether) exceeds the configured cap (1.00 ether)',
      'tx fee (2100000000000000000 wei) exceeds the configured cap (1000000000000000000 wei)',
    ],
    ['tx fee exceeds the configured cap', 'Transaction fee cap exceeded'],
    ['account limit exceeded', 'INTERNAL_ERROR: spammer'],
    ['transaction type not supported', '-32602 Invalid transaction type', '-32010 NotSupportedTxType'],
    ['only replay-protected (EIP-155) transactions allowed over RPC', 'ChainId is required'],
  ],
  rejected: [
    ['failed to get logs for block #156 (0x7e5a6e..891561)'],
    ['hash is not currently canonical'],
    ['filter not found', '-32602 filter not found', 'Logs filter not found'],
    ['transaction not found', '-32001 transaction not found'],
    ['bad block not found', '-32603 bad block not found in cache'],
    [
      'requested range exceeds maximum RPC range limit',
      '-32005 Requested range exceeds maximum RPC range limit',
    ],
    ['nonce too high', '-32006 Nonce too high', '-32010 NonceGap', 'nonce too far in future'],
    [`${NO_FUNDS}: have 1 want 2`, `-32003 ${NO_FUNDS}: have 1 want 2`],
    [
      NO_FUNDS,
      '-32003 Insufficient funds for gas * price + value',
      '-32004 Upfront cost exceeds account balance',
      '-32010 InsufficientFunds, Balance is zero',
      'INTERNAL_ERROR: insufficient funds',
      'insufficient funds: cost 2 > balance 1',
      '-32003 EVM error: OutOfFunds',
    ],
    [
      'intrinsic gas too low',
      '-32003 Intrinsic gas exceeds gas limit',
      'transaction invalid, intrinsic gas too low',
    ],
    ['max fee per gas less than block base fee', '-32009 Gas price below current base fee'],
    [
      'max fee per blob gas less than block blob gas fee',
      '-32009 blob gas price below current blob base fee',
    ],
    [
      'max priority fee per gas higher than max fee per gas',
      'Max priority fee per gas exceeds max fee per gas',
    ],
    [
      'exceeds block gas limit',
      'intrinsic gas too high -- tx.gas_limit > env.block.gas_limit',
      '-32005 Transaction gas limit exceeds block gas limit',
    ],
    [
      'transaction gas limit too high',
      '-32003 gas limit too high',
      '-32005 Transaction gas limit cap exceeded',
    ],
    ['invalid chain id for signer', '-32003 invalid chain id for signer'],
    ['invalid sender: invalid chain id for signer', 'invalid chain ID', 'Wrong chainId'],
    ['invalid sender', '-32002 Invalid signature', 'failed to recover sender'],
    ['sender not an eoa', '-32003 sender is not an EOA'],
    ['max initcode size exceeded', 'INVALID: initcode too large'],
    ['oversized data', 'transaction too large'],
    ['blob transaction missing blob hashes', 'blobless blob transaction'],
    ['transaction blob limit exceeded', 'too many blobs in transaction: have 9, permitted 6'],
    ['blob transaction of type create', '-32003 blob transaction is a create transaction'],
    ['EIP-7702 transaction with empty auth list', 'no items in authorization list for EIP7702 transaction'],
    ['gapped-nonce tx from delegated accounts', 'delegation nonce gap'],
    ['authority already reserved', 'delegation authority has pending transaction'],
    ['rlp: the transaction cannot be decoded', '-32602 failed to decode signed transaction'],
    ['out of gas', '-32003 out of gas: gas required exceeds: 30000', '-32015 OutOfGas'],
    [
      'gas uint64 overflow',
      '-32003 out of gas: invalid operand to an opcode: 9',
      'EVM error: OverflowPayment',
    ],
    ['invalid opcode: INVALID', '-32003 EVM error: InvalidFEOpcode'],
    ['invalid opcode', '-32003 EVM error: OpcodeNotFound', '-32003 EVM error: InvalidImmediateEncoding'],
    ['invalid jump destination', '-32003 EVM error: InvalidJump', '-32603 EVM error InvalidJump'],
    ['stack underflow', '-32003 EVM error: StackUnderflow'],
    ['stack limit reached 1024 (1023)', '-32003 EVM error: StackOverflow'],
    ['return data out of bounds', '-32003 EVM error: OutOfOffset'],
    ['contract address collision', '-32003 EVM error: CreateCollision'],
    ['max code size exceeded', '-32003 EVM error: CreateContractSizeLimit'],
    ['invalid code: must not begin with 0xef', '-32003 EVM error: CreateContractStartingWithEF'],
    ['out of gas: max initcode size exceeded', '-32003 EVM error: CreateInitCodeSizeLimit'],
    ['write protection', '-32003 EVM error: StateChangeDuringStaticCall'],
    ['max call depth exceeded', '-32003 EVM error: CallTooDeep'],
    ['precompiled contract failed', '-32003 EVM error: PrecompileErrorWithContext("bad length")'],
  ],
  other: [
    ['-39999 Something Else'],
    ['-32600 invalid request'],
    ['-32005 query returned more than 10000 results'],
    ['-38014 err: insufficient funds for gas * price + value (supplied gas 1)'],
    ['Something Else', '-32003 Something Else', '-32002 Something Else', '-32010 Something Else'],
  ],
}

function errorOf(text: string): RpcError {
  const [, code = '-32000', message = ''] = /^(?:(-?\d{4,5}) )?(.*)$/.exec(text) ?? []
  return { code: Number(code), message }
}

for (const [kind, lists] of Object.entries(CASES))
  test(`toGethError gives geth's form of each error of the kind ${kind}`, () => {
    for (const list of lists)
      for (const text of list) {
        assert.deepEqual(toGethError('eth_test', errorOf(text)), errorOf(list[0] as string), text)
        // Nothing needs to tell geth's form of a plain rejection from an unknown error.
        const found = classifyError(errorOf(text))
        if (kind !== 'rejected' || text !== list[0] || found !== 'other') assert.equal(found, kind, text)
      }
  })

test("geth's errors are known by their messages, so that a master does not diagnose them", () => {
  const own = Object.entries(CASES)
    .filter(([kind]) => kind !== 'other' && kind !== 'rejected')
    .flatMap(([, lists]) => lists.map(([text = '']) => errorOf(text)))
  assert.deepEqual(own.filter(hasUnknownMessage), [])
})

test('every row of the error table is anchored, and has a case', () => {
  const messages = Object.values(CASES)
    .flat(2)
    .map((text) => errorOf(text).message.replace(/^[A-Z_]+: /, ''))
  for (const [pattern] of ERROR_TABLE) {
    assert.ok(
      messages.some((message) => pattern.test(message)),
      `${pattern} has no case`,
    )
    for (const message of messages) assert.ok(!pattern.test(`"${message}`), `${pattern} is not anchored`)
  }
})

test("toGethError derives a revert's message from its data, in every execution client's form", () => {
  const data = `0x4e487b71${'11'.padStart(64, '0')}`
  const geth = { code: 3, message: 'execution reverted: arithmetic underflow or overflow', data }
  const empty = { code: 3, message: 'execution reverted', data: '0x' }
  const withoutData = { code: 3, message: 'execution reverted: nonce too low' }
  for (const [own, expected] of [
    [geth, geth],
    [{ code: 3, message: 'execution reverted: panic: arithmetic underflow or overflow (0x11)', data }, geth],
    [{ code: -32000, message: 'Execution reverted', data }, geth],
    [{ code: -32015, message: 'VM execution error.', data: `Reverted ${data}` }, geth],
    [{ code: 3, message: 'execution reverted' }, empty],
    [{ code: -32015, message: 'VM execution error.', data: 'revert' }, empty],
    [{ ...withoutData, code: -32000 }, withoutData],
  ] as const) {
    assert.deepEqual(toGethError('eth_call', own), expected)
    assert.equal(classifyError(own), 'reverted')
  }
})

test('toGethError words an error as geth does for the method and its block parameter', () => {
  const unknown = `-32001 block not found: hash ${HASH}`
  for (const [method, params, own, geth] of [
    ['eth_getBalance', ['0x', { blockHash: HASH }], unknown, 'header for hash not found'],
    ['eth_getLogs', [{ blockHash: HASH }], unknown, 'unknown block'],
    ['debug_traceBlockByHash', [HASH], unknown, `block ${HASH} not found`],
    ['debug_traceBlockByNumber', ['0x10'], 'block 0x10 not found', 'block #16 not found'],
    ['debug_traceTransaction', [HASH], 'block #16 not found', 'block #16 not found'],
    [
      'eth_estimateGas',
      [],
      '-32003 out of gas: gas required exceeds: 9',
      'gas required exceeds allowance (9)',
    ],
    ['eth_simulateV1', [], '-38011 nonce too high', '-38011 nonce too high'],
    [
      'eth_sendRawTransaction',
      [],
      `-32003 ${NO_FUNDS}: have 1 want 5`,
      `${NO_FUNDS}: balance 1, tx cost 5, overshot 4`,
    ],
  ] as const)
    assert.deepEqual(toGethError(method, errorOf(own), params), errorOf(geth))
})

test("toGethResult gives an absent account geth's zero hashes, but not an empty account that exists", () => {
  const zero = `0x${'00'.repeat(32)}`
  const empty = { nonce: '0x0', balance: '0x0', codeHash: EMPTY_CODE_HASH, storageHash: EMPTY_TRIE_ROOT }
  const leaf = `0xf869a020${'11'.repeat(31)}b846f8448080a0${EMPTY_TRIE_ROOT.slice(2)}a0${EMPTY_CODE_HASH.slice(2)}`
  for (const [account, changes] of [
    [
      { ...empty, accountProof: ['0xc0'] },
      { codeHash: zero, storageHash: zero },
    ],
    [{ ...empty, accountProof: [leaf] }, {}],
    [{ ...empty, accountProof: ['0xc0'], balance: '0x1' }, {}],
  ])
    assert.deepEqual(
      toGethResult('eth_getProof', { ...account, storageProof: [{ key: '0x1', proof: ['0x80'] }] }),
      {
        ...account,
        ...changes,
        storageProof: [{ key: '0x1', proof: [] }],
      },
    )
})

test('toGethResult translates the errors inside results, and passes other shapes through', () => {
  const list = (error: string) => toGethResult('eth_createAccessList', { error })
  assert.deepEqual(list('execution reverted: balance'), { error: 'execution reverted' })
  assert.deepEqual(list('EVM error: InvalidJump'), { error: 'invalid jump destination' })
  const blocks = (message: string) => [{ calls: [{ status: '0x1' }, { error: { message, code: -32015 } }] }]
  assert.deepEqual(
    toGethResult('eth_simulateV1', blocks('out of gas: gas required exceeds: 9')),
    blocks('out of gas'),
  )
  for (const method of ['eth_getProof', 'eth_createAccessList', 'eth_simulateV1'])
    for (const odd of [null, 7, [null], [{ calls: 7 }], { error: 7 }])
      assert.deepEqual(toGethResult(method, odd), odd)
})

test("toGethResult gives empty rewards and an unknown raw transaction geth's form", () => {
  const history = (reward: unknown) => JSON.stringify(toGethResult('eth_feeHistory', { reward }))
  assert.deepEqual([history([[], []]), history([['0x1']])], ['{}', '{"reward":[["0x1"]]}'])
  assert.equal(toGethResult('eth_getRawTransactionByHash', null), '0x')
})

test('toGethResult omits the empty fields of a struct log, as geth does', () => {
  const full = { op: 'STOP', stack: [], refund: 1, memory: ['0x00'], returnData: '0x00' }
  const reth = {
    gas: 1,
    structLogs: [{ op: 'STOP', stack: [], refund: 0, memory: [], returnData: '0x' }, full],
  }
  const geth = { gas: 1, structLogs: [{ op: 'STOP', stack: [] }, full] }
  assert.equal(JSON.stringify(toGethResult('debug_traceCall', reth)), JSON.stringify(geth))
  assert.equal(
    JSON.stringify(toGethResult('debug_traceBlockByHash', [{ result: reth }, { error: 'timeout' }])),
    JSON.stringify([{ result: geth }, { error: 'timeout' }]),
  )
  assert.equal(toGethResult('debug_traceTransaction', geth), geth)
})

test('the code of pruned history means pruned state for a method that reads only state', () => {
  const error = { code: 4444, message: 'Pruned history unavailable' }
  for (const method of ['eth_getProof', 'eth_getBalance', 'eth_call']) {
    const translated = toGethError(method, error)
    assert.deepEqual(translated, { code: -32000, message: 'historical state is not available' })
    assert.deepEqual(
      [classifyError(error, method), classifyError(translated), classifyError({ ...translated })],
      ['prunedState', 'prunedState', 'prunedState'],
    )
  }

  for (const method of ['eth_getBlockReceipts', 'eth_getLogs', 'debug_traceBlockByHash'])
    assert.equal(classifyError(toGethError(method, error)), 'prunedHistory')
})
