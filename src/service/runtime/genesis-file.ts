/**
 * Reads the genesis file named by an option. A process validates the file once, on its main thread, and passes the
 * config to its other threads. Only a thread that initialises a store reads the file again.
 */
import { existsSync, readFileSync, statSync } from 'node:fs'
import type { Genesis, GenesisBlock, GenesisSource } from '#ethereum/chain/fork/genesis.ts'
import { parseConfigText, parseGenesis, parseGenesisConfig } from '#ethereum/chain/fork/genesis-file.ts'
import { genesisLimits } from '#ethereum/chain/fork/limits.ts'
import type { ChainConfig } from '#ethereum/chain/fork/rules.ts'
import { isEthereumConfig } from '#ethereum/chain/fork/fork-schedule.ts'
import { PRESET_NAMES, presetConfig } from '#ethereum/chain/fork/presets.ts'
import { collectGarbage } from '#base/io/node/memory/memory.ts'
import { Fault, messageOf } from '#base/lib/fault.ts'
import { encodingProblem, withoutBom } from '#base/lib/saved-text.ts'

/** How long the text of a genesis file stays in memory after its last use. */
const TEXT_CACHE_MS = 5_000
/**
 * The file size above which a garbage collection is scheduled. Parsing such a file leaves hundreds of
 * megabytes of garbage, which an idle thread would keep for hours.
 */
const COLLECT_ABOVE_BYTES = 8 << 20
/** The highest byte that counts as blank: a space. */
const SPACE = 0x20

/** What a thread knows of `--genesis`. Both fields are set, or neither. */
export interface GenesisSettings {
  readonly genesisPath?: string | undefined
  /** The file's config, as written by `configText`. */
  readonly genesisConfig?: string | undefined
}

/**
 * Reads and parses a genesis file in geth's format. The result keeps the file in memory.
 *
 * @throws Fault options/genesis, chain/genesis, chain/unsupported-rules
 */
export function readGenesis(path: string): Genesis {
  return parseFile(path, parseGenesis)
}

/**
 * Reads the config and the header of a genesis file, and keeps none of its state.
 *
 * @throws the faults of `readGenesis`
 */
export function readGenesisBlock(path: string): GenesisBlock {
  const { config, header } = readGenesis(path)
  return { config, header }
}

/**
 * Validates the file of `--genesis` and returns its config, or undefined if that option is not set.
 *
 * @throws the faults of `readGenesis`
 */
export function readChainConfig({ genesisPath }: GenesisSettings): ChainConfig | undefined {
  return genesisPath === undefined ? undefined : parseFile(genesisPath, parseGenesisConfig)
}

/** Returns a thread's genesis without reading the file yet, or undefined if `--genesis` is not set. */
export function genesisSource({ genesisPath, genesisConfig }: GenesisSettings): GenesisSource | undefined {
  if (genesisPath === undefined || genesisConfig === undefined) return undefined
  return { config: parseConfigText(genesisConfig), read: () => readGenesis(genesisPath) }
}

/**
 * Returns a function that reads the text of a genesis file. The text is cached only until it has been unused for a
 * few seconds, which covers a transfer to another member.
 */
export function genesisTextReader(path: string): () => string {
  let text: string | undefined
  const expiry = setTimeout(() => {
    text = undefined
  }, TEXT_CACHE_MS).unref()

  return () => {
    expiry.refresh()
    text ??= readFile(path).toString()
    return text
  }
}

/**
 * Reads a genesis or config file, and adds its path to the faults of `parse`.
 *
 * @throws Fault options/genesis, and the faults of `parse`
 */
export function parseFile<T>(path: string, parse: (file: Buffer) => T): T {
  const file = readFile(path)
  try {
    return parse(file)
  } catch (cause) {
    if (!(cause instanceof Fault)) throw cause
    throw new Fault(cause.code, `${path}: ${cause.message}`, { ...cause.detail, path }, { cause })
  }
}

/** Reads a genesis or config file, and rejects one that is missing, too large or empty. @throws Fault options/genesis */
function readFile(path: string): Buffer {
  const refuse = (message: string, cause?: unknown) =>
    new Fault('options/genesis', message, { path }, { cause })

  // Explain the mistake of passing a chain's name instead of a file.
  if (PRESET_NAMES.includes(path) && !existsSync(path)) {
    const fromGenesis = isEthereumConfig(presetConfig(path))
      ? `. To execute from block 0, create the file with geth --${path} dumpgenesis > ${path}.json`
      : ''
    throw refuse(
      `${path} is a known chain, but this option needs a file with its genesis state. To start at a recent block, use --chain ${path} instead${fromGenesis}`,
    )
  }

  const bytesMax = genesisLimits.genesisBytesMax.value
  let file: Buffer | undefined
  try {
    if (statSync(path).size <= bytesMax) file = withoutBom(readFileSync(path))
  } catch (cause) {
    throw refuse(`cannot read genesis file ${path}: ${messageOf(cause)}`, cause)
  }

  if (file === undefined)
    throw refuse(
      `genesis file ${path} is larger than ${bytesMax >> 20} MiB: omit --genesis to attach to the running node, and give --chain only the file's config if that is needed`,
    )
  const problem = encodingProblem(file)
  if (problem !== undefined) throw refuse(`cannot read genesis file ${path}: ${problem}`)
  if (file.every((byte) => byte <= SPACE))
    throw refuse(`genesis file ${path} is empty: use the chain's genesis.json in geth's format`)

  if (file.length > COLLECT_ABOVE_BYTES) setTimeout(collectGarbage, 2 * TEXT_CACHE_MS).unref()
  return file
}
