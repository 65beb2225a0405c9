/**
 * The rule set of Polygon PoS, whose node is bor, up to the Salvador fork. It follows bor's source and
 * Polygon's improvement proposals (PIPs), and test/conformance/bor.test.ts compares it with a real node.
 *
 * A *sprint* is a run of consecutive blocks by one producer, and a *span* is a longer range with one set of
 * producers. A *state sync* delivers an event from the bridge on Ethereum, through the *state receiver*
 * contract.
 */
import type { Address } from '#ethereum/chain/block/block-ref.ts'
import { compareField } from '#ethereum/chain/block/difference.ts'
import { nextBaseFee } from '#ethereum/chain/block/fees.ts'
import type { Block } from '#ethereum/chain/block/frame.ts'
import { gasLimitDifference } from '#ethereum/chain/ethereum/rule-set.ts'
import type { RuleSet, ProtocolStep } from '#ethereum/chain/fork/rule-set.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { type EvmChainRules, type PrecompileRule, RULE_SET } from '#ethereum/revm/evm-values.ts'
import { bigintTo, bigintFrom } from '#base/lib/bytes.ts'
import { decodeRlp, encodeRlp } from '#ethereum/chain/codec/rlp.ts'
import { rlpList } from '#ethereum/chain/codec/rlp-fields.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { recoverAddress } from '#ethereum/revm/recover.ts'
import { commitStateCalls, STATE_SYNC } from './state-sync.ts'

/** Forks that Ethereum activates by timestamp and Polygon by block number. */
export const SHARED_FORKS = ['shanghai', 'cancun', 'prague'] as const
export const BOR_FORKS = [
  'jaipur',
  'delhi',
  'indore',
  'ahmedabad',
  'bhilai',
  'rio',
  'madhugiri',
  'madhugiriPro',
  'dandeli',
  'lisovo',
  'lisovoPro',
  'giugliano',
  'chicago',
  // Valencia limits the state syncs that a producer includes. Uburu and Salvador replace code through
  // `blockAlloc`.
  'valencia',
  'austin',
  'uburu',
  'salvador',
] as const
/** The precompiles that PIP-88 reprices: BN254, BLAKE2 F and BLS12-381. */
const PIP88_PRECOMPILES = [0x06, 0x07, 0x08, 0x09, 0x0b, 0x0c, 0x0d, 0x0e, 0x0f, 0x10, 0x11]
const VANITY_BYTES = 32
const SEAL_BYTES = 65
/** The index of `extraData` among a header's fields. */
const EXTRA_FIELD = 12 // biome-ignore format: one table
export type BorFork = (typeof SHARED_FORKS | typeof BOR_FORKS)[number]

/** The values of `config.bor` for a range of blocks in which none of them changes. */
export interface BorParameters {
  /** Returns whether the fork is active in this range, or at block `number` if given. */
  has(fork: BorFork, number?: number): boolean
  readonly sprintBlocks: number
  readonly burntContract: Address | undefined
  readonly coinbase: Address | undefined
  readonly stateReceiver: Address
  /** Contract code replacements, by block number. */
  readonly blockAlloc: ReadonlyMap<number, readonly ProtocolStep[]>
}

/** Builds the rule set for a range of blocks with the same parameters. */
export function borRuleSet(parameters: BorParameters): RuleSet {
  const { has, coinbase, stateReceiver: to } = parameters
  const sealer = (header: Header): Address | undefined => recoverSealer(header, has('jaipur') ? 16 : 15)
  const configured = has('rio') && coinbase?.some((byte) => byte !== 0) ? coinbase : undefined

  return {
    absentFields: [
      'withdrawalsRoot',
      'blobGasUsed',
      'excessBlobGas',
      'parentBeaconBlockRoot',
      'requestsHash',
    ],
    headerDifference: (header, parent) =>
      sealer(header) === undefined
        ? compareField('extraData', 'a seal', 'none')
        : gasLimitDifference(header, parent),
    nextBaseFee(parent) {
      // From Dandeli on, the base fee is not computed here: the gas target is no longer half the limit, and
      // in later forks the producer chooses it.
      if (has('dandeli', parent.number)) return undefined
      return nextBaseFee(parent, { denominator: baseFeeDenominator(parameters, parent.number) })
    },
    sealing: 'authority',
    feeRecipient: (header) => configured ?? sealer(header) ?? header.beneficiary,
    randomness: ({ difficulty }) => bigintTo(difficulty, 32),
    evmRules: evmRulesOf(parameters),
    transactionTypes: [0, 1, 2, 4, ...(has('madhugiri') ? [STATE_SYNC.type] : [])],
    transactionOptions:
      ({ timestamp }) =>
      ({ type, raw }) =>
        type === STATE_SYNC.type
          ? { calls: commitStateCalls(raw, timestamp).map((data) => ({ to, data })) }
          : {},
    after: (block) => lastSteps(block, parameters),
    hasUnprovenTransactions: !has('madhugiri'),
    requests: 'absent',
    tips: { by: 'percentile', min: 25_000_000_000n }, // PIP-35
    forwarded: ['eth_config', 'eth_simulateV1', 'block options'],
  }
}

/** Returns the base fee change denominator (EIP-1559) that applies to the child of block `parentNumber`. */
function baseFeeDenominator({ has }: BorParameters, parentNumber: number): bigint {
  if (has('bhilai', parentNumber)) return 64n
  if (has('delhi', parentNumber)) return 16n
  return 8n
}

/**
 * Returns the steps that run after a block's transactions, or the reason why the block cannot be executed.
 *
 * Until both Rio and Madhugiri are active, the first block of a sprint may make system calls that commit a
 * span and state syncs. The block does not record them, so it can be executed only if they come with it as
 * `systemCalls`.
 */
function lastSteps({ header, systemCalls }: Block, { has, sprintBlocks, blockAlloc }: BorParameters) {
  const mayCommit = !(has('rio') && has('madhugiri')) && header.number % sprintBlocks === 0
  if (mayCommit && systemCalls === undefined)
    return {
      reason:
        'before bor.madhugiriBlock, the first block of a sprint makes system calls that it does not record: attach at a later block',
    }

  const calls: ProtocolStep[] = systemCalls?.length ? [{ kind: 'calls', calls: systemCalls }] : []
  return [...calls, ...(blockAlloc.get(header.number) ?? [])]
}

function evmRulesOf({ has, burntContract }: BorParameters): EvmChainRules {
  const precompiles: PrecompileRule[] = []
  if (has('madhugiri')) precompiles.push({ number: 5, version: 'osaka' })
  // Madhugiri adopted Osaka's list as it was then: with the KZG point evaluation, and without P256VERIFY.
  if (!has('madhugiri') || has('lisovoPro')) precompiles.push({ number: 10, version: 'absent' })
  if (has('cancun') && (!has('madhugiri') || has('madhugiriPro')))
    precompiles.push({ number: 0x100, version: has('lisovo') ? 'osaka' : 'rip7212' })
  if (has('chicago')) for (const number of PIP88_PRECOMPILES) precompiles.push({ number, version: 'pip88' })

  return {
    ruleSet: RULE_SET.bor,
    baseFeeRecipient: burntContract,
    ...(has('ahmedabad') && { codeBytesMax: 32_768 }), // PIP-30
    ...(has('madhugiri') && { transactionGasMax: 2n ** 25n }),
    ...(has('chicago') && { storageGas: 'pip88' }),
    ...(has('austin') && { resetsSystemCalls: true }),
    precompiles,
  }
}

/**
 * Recovers a block's producer from its seal. `extraData` starts with 32 vanity bytes and ends with the
 * producer's signature.
 *
 * @param signedFields how many leading header fields the seal covers
 * @returns undefined if the header has no valid seal, as in block 0
 */
function recoverSealer({ rlp, extraData }: Header, signedFields: number): Address | undefined {
  if (extraData.length < VANITY_BYTES + SEAL_BYTES) return undefined

  const seal = extraData.subarray(-SEAL_BYTES)
  const fields = rlpList(decodeRlp(rlp), 'a header').slice(0, signedFields)
  const hash = keccak256(encodeRlp(fields.with(EXTRA_FIELD, extraData.subarray(0, -SEAL_BYTES))))
  return recoverAddress(
    hash,
    seal[64] as number,
    bigintFrom(seal.subarray(0, 32)),
    bigintFrom(seal.subarray(32, 64)),
  )
}
