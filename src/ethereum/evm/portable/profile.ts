/**
 * Derives a block's profile for portable calls from the node's outputs of the *probe* (probe.ts). In the
 * probe, a contract called the *driver* calls many small contracts, the *snippets*, and returns a *row* with
 * the output and gas of each.
 *
 * The environment and the prices of state access are taken from the node's outputs, and the probe is then run
 * here under each recent fork. *Surcharges* are what the node charges beyond that fork's prices. An opcode is
 * confirmed if its snippet has the same output and gas under the fork that fits best. The profile's
 * *fingerprint* is a hash of the node's behaviour, which changes when that does.
 *
 * Blocks with one timestamp have the same rules, unless a fork begins at a block number. For all but the first of
 * them, the *short probe* is therefore enough. It leaves out the snippets that only a fork can change.
 */
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { type CallProfile, ENVIRONMENT, PORTABLE_VERSION } from '#ethereum/chain/call-profile.ts'
import { hasReached, type ScheduledFork } from '#ethereum/chain/fork/rules.ts'
import { bigintTo, toHex, utf8 } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import { unpaced } from '#base/lib/pace.ts'
import { type EvmEnvironment, SPEC } from '#ethereum/revm/evm-values.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { blockProbe, PRICES, type ProbeCalls, type Row, rowsOf } from './probe.ts'
import {
  compareOutputs,
  comparedText,
  equalEstimates,
  type OutputComparison,
  type ProbeContext,
  type ProbeOutputs,
  probeState,
  requireRows,
  wordOf,
} from './probe-comparison.ts'

const FORKS = ['osaka', 'amsterdam', 'prague', 'cancun'] as const
/**
 * The snippets that must be confirmed for any call to be portable. `base` covers the stack, memory and jumps,
 * and `depth` covers nested calls.
 */
const ESSENTIAL = ['base', 'depth', 'CALL']
/**
 * The largest plausible difference between the node's price and ours. A larger one is the output of a snippet
 * that failed.
 */
const SURCHARGE_MAX = 1_000_000n

/** The parameters that make Drover's EVM behave like the node's. */
type Fit = Pick<CallProfile, 'fork' | 'surcharges' | 'environment'>

/** The node's results for the probe at a block. */
export interface ProbeResults extends ProbeOutputs {
  readonly block: BlockRef
}

/** The node's version and fork schedule. A new version or a newly reached fork changes the fingerprint. */
export interface NodeIdentity {
  readonly version?: string | undefined
  readonly forks?: readonly ScheduledFork[] | undefined
}

/** The part of a profile that the programs' outputs decide. */
type Compared = Omit<CallProfile, keyof Estimated | 'laterForks'>
/** The part that the estimates decide. */
type Estimated = Pick<CallProfile, 'hasEstimates' | 'hasGasFloor' | 'hasOnlyGasFee'>

/**
 * Returns the profile of a block.
 *
 * @param last the previous profile. It usually still fits, which avoids trying every fork.
 * @throws Fault evm/not-portable
 */
export function profileFrom(results: ProbeResults, node: NodeIdentity, last?: CallProfile): CallProfile {
  const { block, outputs, estimates } = results
  const rows = requireRows(outputs)
  const environment = environmentIn(rows, blockProbe())

  const { version, forks = [] } = node
  const isReached = (fork: ScheduledFork): boolean =>
    hasReached({ number: block.number, timestamp: Number(environment.TIMESTAMP) }, fork)
  const reached = [...new Set(forks.filter(isReached).map(({ at }) => at))].sort((a, b) => a - b)
  const identity = `${PORTABLE_VERSION} ${version} ${reached.join()}`

  const attempt = (fit: Omit<Fit, 'environment'>) =>
    compare({ ...fit, environment, block }, outputs, identity)
  const withLastFit = last && attempt({ fork: last.fork, surcharges: last.surcharges }).profile
  const stillFits = withLastFit !== undefined && withLastFit.fingerprint === last?.fingerprint
  const profile = stillFits ? withLastFit : bestFit(rows, attempt)

  const laterForks = forks.filter((fork) => !isReached(fork)).map(({ key, at }) => ({ key, at }))
  return { ...profile, ...judgeEstimates(estimates, profile), laterForks }
}

/** Returns true if a block has the rules of an earlier profile, provided that it has its timestamp. */
export function mayShareRules({ number }: BlockRef, earlier: CallProfile): boolean {
  const timestamp = Number(earlier.environment.TIMESTAMP)
  return (
    number > earlier.block.number &&
    !earlier.laterForks.some((fork) => hasReached({ number, timestamp }, fork))
  )
}

/**
 * Returns the profile of a block from the results of the short probe. Returns undefined unless the block has the rules
 * of the earlier profile, and the results confirm just what that does.
 *
 * @throws Fault evm/not-portable
 */
export function profileFromShort(results: ProbeResults, earlier: CallProfile): CallProfile | undefined {
  const { block, outputs, estimates } = results
  const { short } = blockProbe()
  const environment = environmentIn(requireRows(outputs, short), short)
  if (environment.TIMESTAMP !== earlier.environment.TIMESTAMP || !mayShareRules(block, earlier))
    return undefined

  const profile = { ...earlier, block, environment }
  const comparison = compareOutputs(outputs, probeContext(profile), short)
  const tested: readonly unknown[] = [...short.items.map(({ name }) => name), 'defaultGas', 'givenGas']
  const expected = earlier.unconfirmed.filter((name) => tested.includes(name))
  const isSame =
    comparison.gasCap === BigInt(earlier.gasCap) &&
    unconfirmedIn(comparison, short).join() === expected.join()
  return isSame ? { ...profile, ...judgeEstimates(estimates, profile) } : undefined
}

function environmentIn(rows: readonly Row[], calls: ProbeCalls): CallProfile['environment'] {
  const words = ENVIRONMENT.map((name) => [name, `0x${wordOf(rows, name, calls).toString(16)}`])
  return Object.fromEntries(words) as CallProfile['environment']
}

/**
 * Compares the probe's estimates. `transfer` and `refund` show whether the node searches as Drover does, and `floor`
 * whether it requires the same minimum gas for large input (EIP-7623).
 */
function judgeEstimates(estimates: ProbeResults['estimates'], fit: Fit): Estimated {
  const equal = equalEstimates(estimates, probeContext(fit))
  const hasOnlyGasFee = equal.includes('exactValue') && equal.includes('exactFee')
  return {
    hasEstimates: equal.includes('transfer') && equal.includes('refund') && hasOnlyGasFee,
    hasGasFloor: equal.includes('floor'),
    hasOnlyGasFee,
  }
}

/**
 * Tries each fork, with the surcharges that make its prices equal to the node's, and returns the profile that
 * matches the most rows.
 */
function bestFit(
  theirs: readonly Row[],
  attempt: (fit: Omit<Fit, 'environment'>) => ReturnType<typeof compare>,
): Compared {
  const fits = FORKS.map((fork) => {
    const own = attempt({ fork, surcharges: [] }).rows
    const differences = Object.keys(PRICES).map((name) => wordOf(theirs, name) - wordOf(own, name))
    const surcharges = differences.map((gas) => (gas * gas > SURCHARGE_MAX ** 2n ? 0 : Number(gas)))
    return attempt({ fork, surcharges })
  })

  const { profile } = fits.reduce((best, next) => (next.equalRows > best.equalRows ? next : best))
  if (ESSENTIAL.some((name) => profile.unconfirmed.includes(name)))
    throw new Fault('evm/not-portable', "memory, calls or jumps differ from those of Ethereum's recent forks")
  return profile
}

/** Returns the context in which the probe runs locally. */
function probeContext(fit: Fit): ProbeContext {
  const view = probeState(bigintTo(BigInt(fit.environment.BLOCKHASH), 32))
  return { view, environment: environmentOf(fit), origin: originOf(fit), pace: unpaced }
}

/** Runs the probe locally with `fit`, and compares it with the node's outputs. Returns the resulting profile, the local rows, and how many rows are equal. */
function compare(fit: Fit & Pick<CallProfile, 'block'>, outputs: readonly string[], identity: string) {
  const { items } = blockProbe()
  const context = probeContext(fit)
  const comparison = compareOutputs(outputs, context)
  const { rows, isEqual, gasCap } = comparison
  const unconfirmed = unconfirmedIn(comparison, blockProbe())

  // Hash the node's behaviour into the fingerprint. Leave out a gas cap that is unconfirmed, or that equals
  // the block's gas limit and so may change with each block.
  const precompiles = rowsOf(outputs[0] ?? '')
    .filter((_, i) => items[i]?.name === undefined)
    .map((row) => comparedText(row))
  const isCapFixed = !unconfirmed.includes('defaultGas') && gasCap !== context.environment.gasLimit
  const parts = [identity, fit.fork, fit.surcharges, unconfirmed, precompiles, isCapFixed && `${gasCap}`]
  const fingerprint = toHex(keccak256(utf8(JSON.stringify(parts))), 0, 8)
  const profile: Compared = { ...fit, fingerprint, unconfirmed, gasCap: `0x${gasCap.toString(16)}` }
  return { profile, rows, equalRows: isEqual.filter(Boolean).length }
}

/** Lists the features in which the node differs, as `CallProfile.unconfirmed` does. */
function unconfirmedIn({ rows, isEqual, otherStartGas }: OutputComparison, { items }: ProbeCalls): string[] {
  const ofItems = items.flatMap(({ name, to, gas }, i) => {
    if (name === undefined) return isEqual[i] ? [] : `0x${BigInt(to).toString(16)}`
    // Do not confirm a snippet that used all its gas, because every such failure looks the same.
    return isEqual[i] && Number(rows[i]?.gasUsed) < gas ? [] : name.split(' ')
  })
  return [...ofItems, ...otherStartGas]
}

/**
 * Builds the EVM's environment from the values that the node's opcodes returned, which may differ from the
 * header's.
 */
export function environmentOf({ fork, surcharges, environment: seen }: Fit): EvmEnvironment {
  // Truncate a value that is too large. It then differs in the comparison, which leaves its opcode
  // unconfirmed.
  const cut = (name: keyof typeof seen, bits: number): bigint => BigInt.asUintN(bits, BigInt(seen[name]))
  return {
    checks: 'call',
    spec: SPEC[fork],
    surcharges,
    chainId: cut('CHAINID', 64),
    number: Number(cut('NUMBER', 52)),
    timestamp: Number(cut('TIMESTAMP', 52)),
    gasLimit: cut('GASLIMIT', 64),
    baseFee: cut('BASEFEE', 64),
    beneficiary: bigintTo(cut('COINBASE', 160), 20),
    difficulty: 0n,
    prevRandao: bigintTo(cut('PREVRANDAO', 256), 32),
    blob: { excessGas: 0n, gasPrice: cut('BLOBBASEFEE', 128), fraction: 1n, blobsPerTransactionMax: 0 },
  }
}

/** Returns the sender of a call that names none. */
export function originOf({ environment }: Fit): Uint8Array {
  return bigintTo(BigInt.asUintN(160, BigInt(environment.ORIGIN)), 20)
}
