/** A copy of the source that speaks newer versions of every format, as a later release would. */
import { cpSync, mkdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'

const PROJECT = join(import.meta.dirname, '..', '..')
/** The table of the newest versions in src/wire/versions.ts. */
const NEWEST = /(?<=const NEWEST = \{)[^}]*/

/**
 * Writes the copy into `folder`, which must not exist.
 * @param releases how many releases later: each raises every version by one
 */
export function makeLaterRelease(folder: string, releases: number): string {
  copySource(folder)
  const versions = join(folder, 'src', 'wire', 'versions.ts')
  const text = readFileSync(versions, 'utf8')
  const raised = text.replace(NEWEST, (table) =>
    table.replaceAll(/\d+/g, (version) => String(Number(version) + releases)),
  )
  if (raised === text) throw new Error('src/wire/versions.ts has no table of the newest versions')
  writeFileSync(versions, raised)
  return folder
}

/** Copies what a process needs into `folder`, which must not exist. */
export function copySource(folder: string): void {
  mkdirSync(folder)
  cpSync(join(PROJECT, 'src'), join(folder, 'src'), {
    recursive: true,
    filter: (path) => !path.endsWith('.test.ts'),
  })
  cpSync(join(PROJECT, 'package.json'), join(folder, 'package.json'))
  for (const name of ['node_modules', 'evm-core']) symlinkSync(join(PROJECT, name), join(folder, name))
}
