/** Draws single transactions, each with its own state, on which Karst is compared with op-revm. */
import { createECDH } from 'node:crypto'
import { concat, type Hex, serializeTransaction, toHex, type TransactionSerializable } from 'viem'
import { privateKeyToAccount } from 'viem/accounts'
import { DEPOSIT } from '#ethereum/chain/op-stack/deposit.ts'
import { address } from '#ethereum/evm/testing/world.ts'
import { code } from '#ethereum/evm/testing/bytecode.ts'
import type { Prng } from '#base/lib/prng.ts'

export const CHAIN_ID = 10
const GAS_CAP = 2 ** 24
const BASE_FEE = 1_000
const L1_BLOCK = '0x4200000000000000000000000000000000000015'
const [SENDER, TARGET, CALLEE, MINER, ABSENT] = [1, 2, 3, 4, 5].map((n) => toHex(address(n))) as [
  Hex,
  Hex,
  Hex,
  Hex,
  Hex,
]
const authority = privateKeyToAccount(toHex(7, { size: 32 }))

/** The input of the oracle. Quantities are hex strings once it is JSON. */
export interface OpCase {
  readonly chainId: bigint
  readonly header: Readonly<Record<string, bigint | Hex>>
  readonly alloc: Readonly<Record<Hex, object>>
  readonly transaction: { readonly type: bigint; readonly from: Hex } & Readonly<Record<string, unknown>>
  readonly raw: Hex
  readonly subject: keyof typeof SUBJECTS
  /** The size of the input that the code passes to the BN254 pairing. */
  readonly pairingBytes?: number | undefined
}

/** The code that a transaction runs, and what it needs. */
interface Program {
  readonly text: string
  readonly input?: Hex
  readonly gas?: number
  readonly pairingBytes?: number
}

/** Precompile, bytes per item, and the most items under Karst and the forks before it. */
const LIMITS = [
  [8, 192, [300, 427, 586]],
  [12, 160, [1_806, 3_211]],
  [14, 288, [968, 1_696]],
  [15, 384, [408, 612]],
] as const

export const SUBJECTS = {
  bytecode: (prng) => ({ text: randomCode(prng), input: randomData(prng) }),
  calldata: (prng) => ({ text: 'STOP', input: randomData(prng), gas: prng.pick([21_000, 30_000, 90_000]) }),
  clz: (prng) => ({ text: `${randomWord(prng)} .1e 0 SSTORE` }),
  modexp(prng) {
    const lengths = [0, 1, 2].map((i) =>
      prng.chance(0.15) ? prng.pick([i === 1 ? 70 : 1_024, 1_025]) : prng.between(0, 40),
    )
    const operands = toHex(prng.bytes(prng.between(0, 150)))
    return {
      text: probe(5),
      input: concat([...lengths.map((n) => toHex(n, { size: 32 })), operands]),
      gas: 4e6,
    }
  },
  p256: (prng) => ({ text: probe(0x100), input: prng.chance(0.6) ? p256Signature(prng) : randomData(prng) }),
  precompile: (prng) => ({
    text: probe(prng.between(1, 18)),
    input: toHex(new Uint8Array(prng.pick([0, 64, 128, 256, 512]))),
  }),
  limit(prng) {
    const [number, itemBytes, limits] = prng.chance(0.4) ? LIMITS[0] : prng.pick(LIMITS)
    const bytes = itemBytes * (prng.pick<number>(limits) + prng.between(0, 1))
    return { text: probe(number, bytes), gas: GAS_CAP, ...(number === 8 && { pairingBytes: bytes }) }
  },
  // Memory of this size costs about as much as the cap.
  gasCap: (prng) => ({
    text: `GAS 0 SSTORE ${prng.between(2.8e6, 3.2e6)} MLOAD`,
    gas: prng.pick([GAS_CAP, GAS_CAP + 1, 30e6]),
  }),
} satisfies Record<string, (prng: Prng) => Program>

export async function drawCase(prng: Prng): Promise<OpCase> {
  const subject = prng.chance(0.4) ? 'bytecode' : prng.pick(Object.keys(SUBJECTS) as OpCase['subject'][])
  const {
    text,
    input = '0x',
    gas = prng.pick([60_000, 400_000, 2e6]),
    pairingBytes,
  }: Program = SUBJECTS[subject](prng)
  const contract = (source: string) => ({
    nonce: 1n,
    balance: 9n,
    code: toHex(code(source)),
    storage: words({ 1: 5n, 2: 6n }),
  })
  const message = {
    ...(prng.chance(0.12) ? { input: toHex(code(text)) } : { to: TARGET, input }),
    from: SENDER,
    gas: BigInt(gas),
    value: prng.chance(0.05) ? 10n ** 30n : prng.pick([0n, 3n]),
  }
  return {
    subject,
    pairingBytes,
    chainId: BigInt(CHAIN_ID),
    header: {
      number: 0n,
      timestamp: BigInt(prng.between(1, 2e9)),
      miner: prng.chance(0.1) ? SENDER : MINER,
      gasLimit: 60_000_000n,
      baseFeePerGas: BigInt(BASE_FEE),
      mixHash: toHex(prng.bytes(32)),
    },
    alloc: {
      // The smaller balance pays for gas, but not always for the L1 and operator fees.
      [SENDER]: {
        nonce: 3n,
        balance: prng.chance(0.1) ? BigInt(gas * 2 * BASE_FEE) + 10n ** 12n : 10n ** 24n,
      },
      [TARGET]: contract(text),
      [CALLEE]: contract(randomCode(prng)),
      [L1_BLOCK]: { nonce: 1n, balance: 0n, storage: l1Prices(prng) },
      ...(prng.chance(0.5) && { [authority.address]: { balance: 1n } }),
    },
    ...(prng.chance(0.35) ? deposit(message, prng) : await signed(message, prng)),
  }
}

interface Message {
  readonly from: Hex
  readonly to?: Hex
  readonly input: Hex
  readonly gas: bigint
  readonly value: bigint
}

function deposit(message: Message, prng: Prng): Pick<OpCase, 'transaction' | 'raw'> {
  const transaction = {
    ...message,
    type: BigInt(DEPOSIT.type),
    from: prng.chance(0.2) ? prng.pick([CALLEE, ABSENT]) : message.from,
    sourceHash: toHex(prng.bytes(32)),
    mint: prng.pick([0n, 5n, 10n ** 31n]),
    isSystemTx: prng.chance(0.05),
  }
  return { transaction, raw: toHex(DEPOSIT.fromJson?.(JSON.parse(toJson(transaction))) as Uint8Array) }
}

/** The signature is random. It counts for the L1 fee, but both sides are told the sender. */
async function signed(message: Message, prng: Prng): Promise<Pick<OpCase, 'transaction' | 'raw'>> {
  const type = prng.pick(message.to === undefined ? [0, 1, 2] : [0, 1, 2, 4])
  const price = BigInt(prng.chance(0.03) ? BASE_FEE - 1 : prng.between(BASE_FEE, 2 * BASE_FEE))
  const delegate = () =>
    authority.signAuthorization({
      address: prng.pick([TARGET, CALLEE, toHex(0, { size: 20 })]),
      chainId: prng.pick([0, CHAIN_ID, CHAIN_ID, 1]),
      nonce: prng.pick([0, 0, 1]),
    })
  const authorizations = type === 4 ? await Promise.all([delegate(), delegate()]) : []
  const fields = {
    ...message,
    ...(type === 4 && prng.chance(0.5) && { to: authority.address }),
    ...(type >= 1 && {
      accessList: prng.chance(0.5) ? [{ address: TARGET, storageKeys: [toHex(1, { size: 32 })] }] : [],
    }),
    ...(type >= 2 && { maxPriorityFeePerGas: BigInt(prng.between(0, 900)) }),
  }
  const nonce = prng.chance(0.02) ? 4 : 3
  const yParity = prng.between(0, 1)
  const raw = serializeTransaction(
    {
      ...fields,
      ...(type >= 2 ? { maxFeePerGas: price } : { gasPrice: price }),
      ...(type === 4 && { authorizationList: authorizations }),
      type: ['legacy', 'eip2930', 'eip1559', '', 'eip7702'][type],
      chainId: CHAIN_ID,
      data: message.input,
      nonce,
    } as TransactionSerializable,
    { r: toHex(prng.bytes(32)), s: toHex(prng.bytes(31)), yParity, v: 27n + BigInt(yParity) },
  )
  const authorizationList = authorizations.map(
    ({ address: to, chainId, nonce: at, yParity: parity = 0, r, s }) => ({
      address: to,
      chainId: BigInt(chainId),
      nonce: BigInt(at),
      yParity: BigInt(parity),
      r,
      s,
    }),
  )
  return {
    raw,
    transaction: {
      ...fields,
      type: BigInt(type),
      nonce: BigInt(nonce),
      maxFeePerGas: price,
      authorizationList,
    },
  }
}

/** Returns the storage of the L1Block contract. A chain that is older than Ecotone still has prices in slots 5 and 6. */
function l1Prices(prng: Prng): object {
  const upTo = (max: number): bigint => (prng.chance(0.25) ? 0n : BigInt(prng.between(1, max)))
  return words({
    1: upTo(4e9),
    3: (upTo(1e5) << 96n) | (upTo(1e6) << 64n) | 7n,
    5: 188n,
    6: 684_000n,
    7: upTo(1e9),
    8: (upTo(900) << 96n) | (upTo(prng.pick([1e4, 4e9])) << 64n) | upTo(4e9),
  })
}

function words(slots: Readonly<Record<number, bigint>>): object {
  const word = (value: string | bigint): Hex => toHex(BigInt(value), { size: 32 })
  return Object.fromEntries(Object.entries(slots).map(([key, value]) => [word(key), word(value)]))
}

/** Calls a precompile with the calldata or with `bytes` zeros, logs whether it succeeded, and returns its output. */
function probe(precompile: number, bytes?: number): string {
  const call = `0 0 ${bytes ?? 'CALLDATASIZE'} 0 ${precompile} GAS STATICCALL`
  return `CALLDATASIZE 0 0 CALLDATACOPY ${call} 0 0 LOG1 RETURNDATASIZE 0 0 RETURNDATACOPY RETURNDATASIZE 0 RETURN`
}

/** Returns a valid input of P256VERIFY. ECDSA needs only the multiples of the generator that key generation computes. */
function p256Signature(prng: Prng): Hex {
  const order = 0xffffffff00000000ffffffffffffffffbce6faada7179e84f3b9cac2fc632551n
  const pointOf = (scalar: bigint): Hex => {
    const key = createECDH('prime256v1')
    key.setPrivateKey(scalar.toString(16).padStart(64, '0'), 'hex')
    return toHex(key.getPublicKey().subarray(1))
  }
  const secret = BigInt(toHex(prng.bytes(31)))
  const hash = toHex(prng.bytes(32))
  const r = BigInt(pointOf(1n).slice(0, 66)) // a nonce of 1 is its own inverse
  const s = (BigInt(hash) + r * secret) % order
  return concat([hash, toHex(r, { size: 32 }), toHex(s, { size: 32 }), pointOf(secret)])
}

/** Runs of one byte and repeated sequences compress, which changes the L1 fee. */
function randomData(prng: Prng): Hex {
  const parts = [prng.bytes(prng.between(1, 40)), new Uint8Array(prng.between(1, 200))]
  const part = () => toHex(prng.chance(0.4) ? prng.bytes(prng.between(0, 90)) : prng.pick(parts))
  return concat(['0x', ...Array.from({ length: prng.between(0, 12) }, part)])
}

function randomWord(prng: Prng): bigint {
  return BigInt(toHex(prng.bytes(32))) >> BigInt(prng.pick([0, 250, 256, prng.between(0, 255)]))
}

/** Returns statements with plausible operands. Their results are stored, so that a wrong one shows. */
function randomCode(prng: Prng): string {
  const opcode = (from: number, to: number): string =>
    `.${toHex(prng.between(from, to), { size: 1 }).slice(2)}`
  const word = () => randomWord(prng)
  const account = () => prng.pick([SENDER, CALLEE, MINER, ABSENT, authority.address, L1_BLOCK, 4, 0x100])
  const keep = () => prng.pick([`${prng.between(0, 5)} SSTORE`, `${prng.between(0, 64)} MSTORE`])
  const statements = [
    () => `${word()} ${word()} ${word()} ${prng.pick([opcode(0x01, 0x0b), opcode(0x10, 0x1e)])} ${keep()}`,
    () =>
      `${prng.pick([opcode(0x32, 0x34), opcode(0x41, 0x48), 'BLOBBASEFEE', '0 BLOBHASH', 'GASPRICE', 'GAS'])} ${keep()}`,
    () => `${account()} ${prng.pick(['BALANCE', 'EXTCODESIZE', '.3f'])} ${keep()}`,
    () => `${prng.between(0, 3)} ${prng.pick(['SLOAD', '.5c', 'MLOAD', 'CALLDATALOAD'])} ${keep()}`,
    () => `${prng.pick([0, 0, 5])} ${prng.between(0, 3)} ${prng.pick(['SSTORE', '.5d'])}`,
    () => `${word()} ${prng.between(0, 64)} 0 ${prng.pick(['LOG0', 'LOG1'])}`,
    () =>
      `32 0 32 0 ${prng.between(0, 2)} ${account()} ${prng.pick([0, 50_000])} ${prng.pick(['CALL', '.f2'])} ${keep()}`,
    () => `32 0 32 0 ${account()} 50000 ${prng.pick(['DELEGATECALL', 'STATICCALL'])} ${keep()}`,
    () =>
      `${prng.pick(['0x60015f555f00', '0x5b5b5b5b33ff', '0x5b5b60015ff3'])} 0 MSTORE 7 6 26 1 ${prng.pick(['CREATE', 'CREATE2'])} ${keep()}`,
  ]
  const ends = [
    '96 0 RETURN',
    '96 0 RETURN',
    'STOP',
    '32 0 REVERT',
    `${account()} SELFDESTRUCT`,
    opcode(0x01, 0x3f),
  ]
  return [
    ...Array.from({ length: prng.between(1, 10) }, () => prng.pick(statements)()),
    prng.pick(ends),
  ].join(' ')
}

/** Serializes a value with its quantities in hex. */
export function toJson(value: unknown): string {
  return JSON.stringify(value, (_, field) => (typeof field === 'bigint' ? toHex(field) : field))
}
