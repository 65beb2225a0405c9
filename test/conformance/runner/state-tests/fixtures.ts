/** Reads Ethereum's official tests in their blockchain form (docs/internals/testing.md#outside-data). */
import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { zstdDecompressSync } from 'node:zlib'
import { parseChainConfig } from '#ethereum/chain/fork/fork-schedule.ts'
import type { ChainConfig } from '#ethereum/chain/fork/rules.ts'

/** One test: a genesis state, and blocks that are valid unless they expect an exception. Values are in hex. */
export interface Fixture {
  readonly name: string
  /** A fork such as `Osaka`, or a transition such as `BerlinToLondonAt5`. */
  readonly network: string
  readonly config?: { readonly blobSchedule?: Readonly<Record<string, HexValues>> }
  readonly pre: Readonly<Record<string, Account>>
  readonly genesisRLP: string
  readonly blocks: readonly { readonly rlp: string; readonly expectException?: string }[]
  readonly lastblockhash: string
}

type HexValues = Readonly<Record<string, string>>

interface Account {
  readonly nonce: string
  readonly balance: string
  readonly code: string
  readonly storage: HexValues
}

export interface Selection {
  readonly dir: string
  readonly files: readonly string[]
  /** Selects every Nth test of the files, starting with the first. */
  readonly every: number
}

/** Lists the files of tests below a directory, in a fixed order. */
export function fixtureFiles(dir: string): string[] {
  return readdirSync(dir, { recursive: true, encoding: 'utf8' })
    .filter((file) => file.endsWith('.jsonl.zst'))
    .sort()
}

/** Yields the selected tests, without parsing the others. */
export function* readFixtures({ dir, files, every }: Selection): Generator<Fixture> {
  let index = 0
  for (const file of files) {
    const bytes = zstdDecompressSync(readFileSync(join(dir, file)))
    for (let at = 0; at < bytes.length; index++) {
      const newline = bytes.indexOf('\n', at)
      const end = newline < 0 ? bytes.length : newline
      if (index % every === 0) yield JSON.parse(bytes.toString('utf8', at, end)) as Fixture
      at = end + 1
    }
  }
}

/** The config keys that each fork adds, oldest first. */
const FORKS = Object.entries({
  Frontier: [],
  Homestead: ['homesteadBlock'],
  Dao: ['daoForkBlock'],
  EIP150: ['eip150Block'],
  EIP158: ['eip155Block', 'eip158Block'],
  Byzantium: ['byzantiumBlock'],
  ConstantinopleFix: ['constantinopleBlock', 'petersburgBlock'],
  Istanbul: ['istanbulBlock'],
  Berlin: ['berlinBlock'],
  London: ['londonBlock'],
  Paris: ['terminalTotalDifficulty'],
  Shanghai: ['shanghaiTime'],
  Cancun: ['cancunTime'],
  Prague: ['pragueTime'],
  Osaka: ['osakaTime'],
  BPO1: ['bpo1Time'],
  BPO2: ['bpo2Time'],
  BPO3: ['bpo3Time'],
  BPO4: ['bpo4Time'],
})

/** Returns the chain config of a test. @throws Error if its network is unknown */
export function configOf({ network, config }: Fixture): ChainConfig {
  const [, from, to = from, when] =
    /^(.+?)(?:To(.+)At(5|Time15k))?$/.exec(network.replace('Merge', 'Paris')) ?? []
  const first = FORKS.findIndex(([fork]) => fork === from)
  const last = FORKS.findIndex(([fork]) => fork === to)
  if (first < 0 || last < 0) throw new Error(`no chain config for the network ${network}`)
  const transition = when === '5' ? 5 : 15_000
  const forks = FORKS.slice(0, last + 1).flatMap(([, keys], i) =>
    keys.map((key) => [key, i <= first ? 0 : transition]),
  )
  const blobSchedule = Object.entries(config?.blobSchedule ?? {}).map(([fork, values]) => [
    fork.toLowerCase(),
    Object.fromEntries(Object.entries(values).map(([key, value]) => [key, Number(value)])),
  ])
  return parseChainConfig({
    chainId: 1,
    depositContractAddress: '0x00000000219ab540356cbb839cbe05303d7705fa',
    daoForkSupport: to === 'Dao',
    blobSchedule: Object.fromEntries(blobSchedule),
    ...Object.fromEntries(forks),
  })
}
