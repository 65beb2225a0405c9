/** Checks that the folders of src/, the import rules and the map for contributors all agree with `layers`. */
import { globSync, readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { allowedImports, layers, moduleOf } from './layers.ts'

const FOLDERS_MAX = 9

export interface Layout {
  /** The entries of src/. */
  readonly folders: readonly string[]
  /** The entries of those, as in `cluster/feed`. */
  readonly entries: readonly string[]
  /** The folders that the map in CONTRIBUTING.md has a row for, in its order. */
  readonly mapped: readonly string[]
  readonly allowed: typeof allowedImports
}

/** Reads the layout of this checkout. */
export function readLayout(): Layout {
  const root = join(import.meta.dirname, '..', '..')
  const folders = readdirSync(join(root, 'src'))
  const guide = readFileSync(join(root, 'CONTRIBUTING.md'), 'utf8')
  return {
    folders,
    entries: globSync('*/*', { cwd: join(root, 'src') }).map((path) => path.replaceAll('\\', '/')),
    mapped: guide.match(/(?<=^\| \[`)[\w-]+(?=\/`\]\(src\/)/gm) ?? [],
    allowed: allowedImports,
  }
}

/** Returns a message for each violation. The linter checks the imports themselves, against `allowed`. */
export function layoutViolations({ folders, entries, mapped, allowed }: Layout): string[] {
  const ordered = layers.flat()
  const violations: string[] = []
  if (folders.length > FOLDERS_MAX) violations.push(`src/ may have at most ${FOLDERS_MAX} folders`)
  for (const folder of folders) {
    if (!ordered.includes(folder))
      violations.push(`src/${folder} is not among the layers in tools/check/layers.ts`)
    else if (!entries.includes(`${folder}/README.md`)) violations.push(`src/${folder} needs a README.md`)
  }
  for (const entry of entries) {
    if (!entry.endsWith('.md') && !(moduleOf(entry) in allowedImports))
      violations.push(`src/${entry} is in no module: add it to allowedImports in tools/check/layers.ts`)
  }
  if (mapped.join() !== ordered.join())
    violations.push(`the map in CONTRIBUTING.md must have these rows: ${ordered.join(', ')}`)
  for (const [module, imported] of Object.entries(allowed)) {
    for (const other of imported)
      if (!isInOrder(module, other))
        violations.push(`${module} must not import ${other}, which is not below it`)
  }
  return violations
}

/** The simulator is in no layer, and so lies above them all. */
function isInOrder(importer: string, imported: string): boolean {
  const [from = '', to = ''] = [importer, imported].map((module) => module.split('/')[0])
  const rowOf = (folder: string): number => layers.findIndex((row) => row.includes(folder))
  return from === to || rowOf(from) < rowOf(to)
}
