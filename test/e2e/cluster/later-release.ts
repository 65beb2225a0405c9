/**
 * Builds other releases for upgrade tests: this source with some changes, bundled like the published package.
 */
import { cpSync, mkdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { bundle, ROOT } from '#tools/release/bundle.ts'

/** Matches the table of the newest versions in src/net/versions.ts. */
const NEWEST = /(?<=const NEWEST = \{)[^}]*/

/**
 * Writes a release that uses newer versions of every format into `folder`, which must not exist.
 *
 * @param releases how many releases later; each raises every version by one
 */
export function makeLaterRelease(folder: string, releases: number): Promise<string> {
  return makeRelease(folder, ['net/versions.ts'], (text) =>
    text.replace(NEWEST, (table) =>
      table.replaceAll(/\d+/g, (version) => String(Number(version) + releases)),
    ),
  )
}

/**
 * Writes a modified release into `folder`, which must not exist.
 *
 * @param files the files to change, as paths below src/
 * @throws if `change` leaves one of them unchanged
 */
export async function makeRelease(
  folder: string,
  files: readonly string[],
  change: (text: string) => string,
): Promise<string> {
  const source = join(folder, 'src')
  mkdirSync(folder)
  cpSync(join(ROOT, 'src'), source, { recursive: true, filter: (path) => !path.endsWith('.test.ts') })
  for (const name of ['package.json', 'tsconfig.json']) cpSync(join(ROOT, name), join(folder, name))
  for (const name of ['node_modules', 'crates']) symlinkSync(join(ROOT, name), join(folder, name))
  for (const file of files) {
    const text = readFileSync(join(source, file), 'utf8')
    if (change(text) === text) throw new Error(`src/${file} has nothing to change`)
    writeFileSync(join(source, file), change(text))
  }
  await bundle(folder)
  rmSync(source, { recursive: true })
  return folder
}
