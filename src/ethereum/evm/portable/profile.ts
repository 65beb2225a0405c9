/**
 * Derives a block's profile for portable calls from the node's outputs of the *probe* (probe.ts). In the
 * probe, a contract called the *driver* calls many small contracts, the *snippets*, and returns a *row* with
 * the output and gas of each.
 *
 * The environment and the prices of state access are taken from the node's outputs, and the probe is then run
 * here under each recent fork. *Surcharges* are what the node charges beyond that fork's prices. An opcode is
 * confirmed if its snippet has the same output and gas under the fork that fits best. The profile's
 * *fingerprint* is a hash of the node's behaviour, which changes when that does.
 */
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import {
  type CallProfile,
  ENVIRONMENT,
  PORTABLE_VERSION,
  type Program,
} from '#ethereum/chain/call-profile.ts'
import { hasReached, type ScheduledFork } from '#ethereum/chain/fork/rules.ts'
import { Lookup, type StateView } from '#ethereum/chain/state-view.ts'
import { bigintTo, toHex, utf8 } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import { unpaced } from '#base/lib/pace.ts'
import { complete } from '#base/lib/steps.ts'
import { type EvmEnvironment, SPEC } from '#ethereum/revm/evm-values.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { searchGas, TRANSACTION_GAS_MAX } from '#ethereum/evm/call/estimate-gas.ts'
import { blockProbe, PRICES, type Row, rowsOf } from './probe.ts'
import { type ProgramContext, runProgram } from './program.ts'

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
/** The gas limit of the local run from which the node's gas cap is derived. */
const TRIAL_GAS = 1_000_000n

/** The parameters that make Drover's EVM behave like the node's. */
type Fit = Pick<CallProfile, 'fork' | 'surcharges' | 'environment'>

/**
 * The node's results for the programs of the probe. An entry of `estimates` is undefined if that estimate
 * failed.
 */
export interface ProbeResults {
  readonly block: BlockRef
  readonly outputs: readonly string[]
  readonly estimates: readonly (string | undefined)[]
}

/** The node's version and fork schedule. A new version or a newly reached fork changes the fingerprint. */
export interface NodeIdentity {
  readonly version?: string | undefined
  readonly forks?: readonly ScheduledFork[] | undefined
}

/** The part of a profile that the programs' outputs decide. */
type Compared = Omit<CallProfile, 'hasEstimates' | 'hasGasFloor' | 'hasOnlyGasFee' | 'laterForks'>

/**
 * Returns the profile of a block.
 *
 * @param last the previous profile. It usually still fits, which avoids trying every fork.
 * @throws Fault evm/not-portable
 */
export function profileFrom(results: ProbeResults, node: NodeIdentity, last?: CallProfile): CallProfile {
  const { block, outputs, estimates } = results
  const rows = rowsOf(outputs[0] ?? '')
  if (
    rows.length !== blockProbe().items.length ||
    !outputs.every((output) => /^0x([\da-f]{64})+$/.test(output))
  )
    throw new Fault(
      'evm/not-portable',
      'the node ignores state overrides, or has changed the output of the probe',
    )

  const words = ENVIRONMENT.map((name) => [name, `0x${wordOf(rows, name).toString(16)}`])
  const environment = Object.fromEntries(words) as CallProfile['environment']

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

  // Of the probe's estimates, `transfer` and `refund` show whether the node searches as Drover does, and
  // `floor` whether it requires the same minimum gas for large input (EIP-7623).
  const equal = equalEstimates(profile, estimates)
  const hasOnlyGasFee = equal.includes('exactValue') && equal.includes('exactFee')
  return {
    ...profile,
    hasEstimates: equal.includes('transfer') && equal.includes('refund') && hasOnlyGasFee,
    hasGasFloor: equal.includes('floor'),
    hasOnlyGasFee,
    laterForks: forks.filter((fork) => !isReached(fork)).map(({ key, at }) => ({ key, at })),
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

/** Makes the probe's estimates here, and returns the names of those that equal the node's. */
function equalEstimates(profile: Compared, theirs: ProbeResults['estimates']): string[] {
  const context = probeContext(profile)
  const equal = Object.entries(blockProbe().estimates).filter(([, { tolerance, ...program }], i) => {
    if (!/^0x[\da-f]+$/.test(theirs[i] ?? '')) return false

    const attempt = (gas: bigint) => runProgram(program, { ...context, gas })
    const isTransfer = program.call.data === undefined
    const ours = complete(searchGas(attempt, { bound: TRANSACTION_GAS_MAX, isTransfer }))
    return ours.kind === 'estimated' && Math.abs(Number(theirs[i]) / Number(ours.gas) - 1) <= tolerance
  })
  return equal.map(([name]) => name)
}

/**
 * Returns the context in which the probe runs locally. Its state is empty apart from the parent's hash,
 * because the probe brings all accounts as overrides.
 */
function probeContext(fit: Fit): Omit<ProgramContext, 'gas'> {
  const parentHash = bigintTo(BigInt(fit.environment.BLOCKHASH), 32)
  const view: StateView = {
    account: () => Lookup.absent,
    slot(_address, _slot, out) {
      out.fill(0, 0, 32)
      return Lookup.absent
    },
    code: () => undefined,
    blockHash(_number, out) {
      out.set(parentHash)
      return Lookup.found
    },
  }
  return { view, environment: environmentOf(fit), origin: originOf(fit), pace: unpaced }
}

/** Returns the first output word of the snippet with this name. */
function wordOf(rows: readonly Row[], name: string): bigint {
  return rows[blockProbe().items.findIndex((item) => item.name === name)]?.word ?? 0n
}

/** Runs the probe locally with `fit`, and compares it with the node's outputs. Returns the resulting profile, the local rows, and how many rows are equal. */
function compare(fit: Fit & Pick<CallProfile, 'block'>, outputs: readonly string[], identity: string) {
  const { programs, items } = blockProbe()
  const context = probeContext(fit)
  const run = (program: Program, gas: bigint): string => {
    const outcome = complete(runProgram(program, { ...context, gas }))
    return outcome.kind === 'returned' ? toHex(outcome.output) : '0x0'
  }

  // The probe has three programs. The first runs the snippets, and the others show the gas that a call starts
  // with, without and with a gas limit. Derive the node's gas cap from the second, by comparing its start gas
  // with that of a local run at a known limit.
  const startGas = (output = '0x0'): bigint => BigInt(output.slice(0, 66))
  const gasCap = BigInt.asUintN(64, TRIAL_GAS + startGas(outputs[1]) - startGas(run(programs[1], TRIAL_GAS)))

  const output = run(programs[0], gasCap)
  const theirs = rowsOf(outputs[0] ?? '')
  const rows = rowsOf(output)

  // The items without a name are calls to precompiles. Compare only their gas and first word, because the
  // rest of a row includes the callee's code hash, which depends on whether someone has sent it ether.
  const textOf = (row: Row | undefined, i: number) =>
    items[i]?.name ? row?.text : `${row?.gasUsed} ${row?.word}`
  const isEqual = items.map((_, i) => textOf(theirs[i], i) === textOf(rows[i], i))

  const unconfirmed = items.flatMap(({ name, to, gas }, i) => {
    if (name === undefined) return isEqual[i] ? [] : `0x${BigInt(to).toString(16)}`
    // Do not confirm a snippet that used all its gas, because every such failure looks the same.
    return isEqual[i] && Number(rows[i]?.gasUsed) < gas ? [] : name.split(' ')
  })

  // Compare the gas at the start of a call without a gas limit (`defaultGas`), and with one (`givenGas`).
  if (startGas(output) !== startGas(outputs[0])) unconfirmed.push('defaultGas')
  if (startGas(run(programs[2], gasCap)) !== startGas(outputs[2])) unconfirmed.push('givenGas')

  // Hash the node's behaviour into the fingerprint. Leave out a gas cap that is unconfirmed, or that equals
  // the block's gas limit and so may change with each block.
  const precompiles = theirs.map(textOf).filter((_, i) => items[i]?.name === undefined)
  const isCapFixed = !unconfirmed.includes('defaultGas') && gasCap !== context.environment.gasLimit
  const parts = [identity, fit.fork, fit.surcharges, unconfirmed, precompiles, isCapFixed && `${gasCap}`]
  const fingerprint = toHex(keccak256(utf8(JSON.stringify(parts))), 0, 8)
  const profile: Compared = { ...fit, fingerprint, unconfirmed, gasCap: `0x${gasCap.toString(16)}` }
  return { profile, rows, equalRows: isEqual.filter(Boolean).length }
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
