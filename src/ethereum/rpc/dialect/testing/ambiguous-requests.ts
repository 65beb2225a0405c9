/** Requests that geth accepts, and that reth reads differently or rejects. */

export type AmbiguousRequest = readonly [method: string, given: unknown[], unambiguous: unknown[]]

/**
 * Returns code that reads the balance of `cold`, and then returns NUMBER, TIMESTAMP, COINBASE, PREVRANDAO,
 * CALLER and the hash of block 1.
 */
export function environmentCode(cold: string): string {
  const stores = ['43', '42', '41', '44', '33', '600140'].map(
    (opcode, i) => `${opcode}60${(32 * i).toString(16).padStart(2, '0')}52`,
  )
  return `0x73${cold.slice(2)}31${stores.join('')}60c05ff3`
}

/**
 * Lists the requests, each with a form that every node reads as geth reads the given one.
 *
 * @param nextAddress returns a new account for each request, so that a replica can lack the state of all of
 * them
 */
export function ambiguousRequests(nextAddress: () => string, blockHash: string): AmbiguousRequest[] {
  const word = `0x${'07'.repeat(32)}`
  const upper = (hex: string): string => `0X${hex.slice(2)}`
  const each = (list: (address: string, input: string) => AmbiguousRequest): AmbiguousRequest => {
    const address = nextAddress()
    return list(address, environmentCode(address))
  }
  const withBlock = (given: object, unambiguous: object): AmbiguousRequest =>
    each((_, input) => ['eth_call', [{ input }, 'latest', {}, given], [{ input }, 'latest', {}, unambiguous]])

  return [
    ...['eth_call', 'eth_createAccessList'].map((method) =>
      each((from, input) => [method, [{ From: from, DATA: input }], [{ from, data: input }]]),
    ),
    each((from, input) => ['eth_call', [{ from, input: upper(input), type: 'any' }], [{ from, input }]]),
    each((from, input) => ['eth_call', [{ from, data: '0xfe', input }], [{ from, input }]]),
    each((to, code) => [
      'eth_call',
      [{ to }, 'latest', { [upper(to)]: { Code: code } }],
      [{ to }, 'latest', { [to]: { code } }],
    ]),
    withBlock(
      { Number: '0x9', FeeRecipient: word.slice(0, 42) },
      { number: '0x9', feeRecipient: word.slice(0, 42) },
    ),
    withBlock({ blockNumber: '0x9', timestamp: '0xffffffff', coinbase: word.slice(0, 42), random: word }, {}),
    withBlock({ blockHash: { 1: word } }, {}),
    each((address) => [
      'eth_getBalance',
      [upper(address), { BlockHash: blockHash }],
      [address, { blockHash }],
    ]),
    each((address) => ['eth_getStorageAt', [address, 'a'], [address, '0xa']]),
    each((address) => [
      'eth_getProof',
      [address, ['10', '0b1', '', `0x${'1'.repeat(63)}`], 'latest'],
      [address, ['0x10', '0x0b1', '0x0', `0x0${'1'.repeat(63)}`], 'latest'],
    ]),
    each((address) => [
      'eth_getLogs',
      [{ BlockHash: blockHash, Address: address }],
      [{ blockHash, address }],
    ]),
    each((_, input) => [
      'debug_traceCall',
      [{ input }, 'latest', { Tracer: 'callTracer', TracerConfig: { onlyTopCall: true } }],
      [{ input }, 'latest', { tracer: 'callTracer', tracerConfig: { onlyTopCall: true } }],
    ]),
  ]
}
