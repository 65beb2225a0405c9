/**
 * Builds other releases for upgrade tests: this source with some changes, bundled like the published package.
 */
import { cpSync, mkdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { bundle, ROOT } from '#tools/release/bundle.ts'
import { DEVNET_FORKS, type DevnetFork } from '#test/e2e/geth/devnet.ts'

/** Matches the table of the newest versions in src/cluster/net/versions.ts. */
const NEWEST = /(?<=const NEWEST = \{)[^}]*/

/**
 * Writes a release that uses newer versions of every format into `folder`, which must not exist.
 *
 * @param releases how many releases later; each raises every version by one
 */
export function makeLaterRelease(folder: string, releases: number): Promise<string> {
  const raise = (text: string): string =>
    text.replace(NEWEST, (table) => table.replaceAll(/\d+/g, (version) => String(Number(version) + releases)))
  return makeRelease(folder, [['cluster/net/versions.ts', raise]])
}

/** For each file below src/, the text that a fork has added to it. */
type Additions = Readonly<Record<string, RegExp>>

/** The header fields of each fork that has added any, in the files that list them without naming the fork. */
const HEADER_ADDITIONS: Partial<Record<DevnetFork, Additions>> = {
  amsterdam: {
    'ethereum/chain/header/header-rlp.ts': /\{ name: '(blockAccessListHash|slotNumber)'.*/g,
    'ethereum/chain/header/header-json.ts': /, '(blockAccessListHash|slotNumber)'/g,
    'ethereum/chain/header/header-rules.ts': /\['(blockAccessListHash|slotNumber)'.*/g,
    'ethereum/rpc/encode/new-head.ts': /, '(blockAccessListHash|slotNumber)'/g,
  },
}

/** Writes a release that knows neither `fork` nor any later one into `folder`, which must not exist. */
export function makeReleaseBefore(fork: DevnetFork, folder: string): Promise<string> {
  const forks = DEVNET_FORKS.slice(DEVNET_FORKS.indexOf(fork)).map(
    (name): Additions => ({
      'ethereum/chain/fork/rules.ts': new RegExp(`,\\s+'${name}'`),
      ...HEADER_ADDITIONS[name],
    }),
  )
  return makeRelease(
    folder,
    forks.flatMap((additions) =>
      Object.entries(additions).map(([file, added]) => [file, (text) => text.replace(added, '')] as Edit),
    ),
  )
}

/** A path below src/, and the change to that file. */
type Edit = readonly [file: string, change: (text: string) => string]

/**
 * Writes a modified release into `folder`, which must not exist.
 *
 * @throws if an edit leaves its file unchanged
 */
async function makeRelease(folder: string, edits: readonly Edit[]): Promise<string> {
  const source = join(folder, 'src')
  mkdirSync(folder)
  cpSync(join(ROOT, 'src'), source, { recursive: true, filter: (path) => !path.endsWith('.test.ts') })
  for (const name of ['package.json', 'tsconfig.json']) cpSync(join(ROOT, name), join(folder, name))
  for (const name of ['node_modules', 'crates', 'vendor']) symlinkSync(join(ROOT, name), join(folder, name))
  for (const [file, change] of edits) {
    const text = readFileSync(join(source, file), 'utf8')
    if (change(text) === text) throw new Error(`src/${file} has nothing to change`)
    writeFileSync(join(source, file), change(text))
  }
  await bundle(folder)
  rmSync(source, { recursive: true })
  return folder
}
