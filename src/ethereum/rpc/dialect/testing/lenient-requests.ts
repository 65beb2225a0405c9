/** Generates the parameters of every method from its signature, in geth's form and in each form that only reth accepts. */
import { type Method, METHODS } from '#ethereum/rpc/methods/method-table.ts'
import { signatureOf } from '#ethereum/rpc/methods/signature.ts'

/** What the requests refer to. All of it is in lower-case hex. */
export interface Subjects {
  readonly address: string
  readonly hash: string
  readonly number: number
}

interface Form {
  readonly quantity?: (value: number) => unknown
  readonly blockNumber?: (value: number) => unknown
  readonly bytes?: (hex: string) => unknown
  readonly slot?: (value: number) => unknown
  readonly tag?: string
  readonly params?: (list: readonly unknown[], names: readonly string[]) => unknown
}

const hex = (value: number): string => `0x${value.toString(16)}`
const padded = (value: number): string => `0x00${value.toString(16)}`
const named: Form['params'] = (list, names) =>
  Object.fromEntries(names.map((name, i) => [name, list[i]]).reverse())

const FORMS: Readonly<Record<string, Form>> = {
  'leading zeros': { quantity: padded, blockNumber: padded },
  'JSON numbers': { quantity: (value) => value, slot: (value) => value },
  'decimal strings': { quantity: String },
  'no 0x prefix': { bytes: (text) => text.slice(2) },
  'arrays of bytes': {
    bytes: (text) => (text.slice(2).match(/../g) ?? []).map((byte) => Number.parseInt(byte, 16)),
  },
  'a tag in upper case': { tag: 'LATEST' },
  'named parameters': { params: named },
  // A number would be a nonce key in `eth_getTransactionCount`.
  'a surplus parameter': { params: (list) => [...list, true] },
  'all at once': { quantity: String, blockNumber: padded, bytes: (text) => text.slice(2), params: named },
}

export interface LenientRequest {
  readonly method: string
  readonly form: string
  readonly canonical: unknown
  readonly lenient: unknown
}

/** Returns a request for each method and each form that changes its parameters. */
export function lenientRequests(subjects: Subjects): LenientRequest[] {
  return Object.entries<Method>(METHODS).flatMap(([method, entry]) => {
    const canonical = paramsOf(entry, subjects, {})
    return Object.entries(FORMS)
      .map(([form, each]) => ({ method, form, canonical, lenient: paramsOf(entry, subjects, each) }))
      .filter(({ lenient }) => JSON.stringify(lenient) !== JSON.stringify(canonical))
  })
}

function paramsOf(method: Method, subjects: Subjects, form: Form): unknown {
  const { quantity = hex, blockNumber = hex, bytes = (text) => text, slot = hex, tag = 'latest' } = form
  const address = bytes(subjects.address)
  const hash = bytes(subjects.hash)
  const key = (text: string): string => (typeof bytes(text) === 'string' ? String(bytes(text)) : text)
  const number = blockNumber(subjects.number)

  const accessList = [{ address, storageKeys: [hash] }]
  const call = {
    from: address,
    to: address,
    gas: quantity(90_000),
    value: quantity(26),
    input: bytes('0x1234'),
    accessList,
  }
  const account = {
    balance: quantity(1e15),
    code: bytes('0x475f5260205ff3'),
    stateDiff: { [key(subjects.hash)]: hash },
  }
  const overrides = { [key(subjects.address)]: account }
  const blockOverrides = { gasLimit: quantity(900_000), feeRecipient: address }

  const samples: Readonly<Record<string, unknown>> = {
    address,
    hash,
    number,
    call,
    block: { blockNumber: number },
    boolean: true,
    bytes: bytes('0x1234'),
    decimal: 50,
    filter: { fromBlock: number, toBlock: tag, address, topics: [null, [hash]] },
    quantity: quantity(1),
    slot: slot(26),
    stateContext: { blockNumber: number, transactionIndex: -1 },
    stateFilter: { fromBlock: number, toBlock: tag, address, slots: [slot(26)] },
    text: 'trace',
    traceFilter: { fromBlock: number, toBlock: tag, toAddress: [address] },
    // Parameters of the type `object`, by name.
    conditions: { blockNumberMax: 9 },
    validity: {},
    overrides,
    blockOverrides,
    options: { tracer: 'callTracer', ...(method.about.startsWith('call') && { stateOverrides: overrides }) },
    simulation: { blockStateCalls: [{ blockOverrides, stateOverrides: overrides, calls: [call] }] },
    slots: { [key(subjects.address)]: [hash] },
    calls: [call, ['trace']],
    bundles: { transactions: [call], blockOverride: blockOverrides },
    params: {},
  }

  const { params } = signatureOf(method)
  const list = params.map(({ name, type, isList }) => {
    const sample = name === 'id' ? '0x01' : samples[type === 'object' ? name : type]
    if (sample === undefined) throw new Error(`no sample for the parameter ${name}:${type}`)
    return isList ? [sample] : sample
  })
  const names = params.map(({ name }) => name)
  return form.params?.(list, names) ?? list
}
