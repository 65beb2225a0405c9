/**
 * Detects import cycles between sibling folders, such as `client → status → client` in src/master. oxlint
 * only finds cycles between files, and folders can form a cycle even if their files do not.
 */
import { globSync, readFileSync } from 'node:fs'
import { dirname, join, sep } from 'node:path'
import { acyclicFolders } from './layers.ts'

export interface Source {
  /** Relative to the repository root, with `/` as the separator. */
  readonly path: string
  readonly text: string
}

interface Import {
  readonly from: string
  readonly to: string
}

/** Checks every folder in `acyclicFolders` (layers.ts), and returns a message for each offending import. */
export function checkFolderCycles(): readonly string[] {
  return acyclicFolders.flatMap((folder) => {
    const paths = globSync(`src/${folder}/**/*.ts`)
      .map((path) => path.replaceAll(sep, '/'))
      .filter((path) => !/\.(test|contract|d)\.ts$|\/testing\//.test(path))
    return folderCycles(
      `src/${folder}`,
      paths.map((path) => ({ path, text: readFileSync(path, 'utf8') })),
    )
  })
}

/** Returns a message for each import that is part of a cycle between the direct children of `parent`. */
export function folderCycles(parent: string, sources: readonly Source[]): readonly string[] {
  // A file directly in `parent` counts as a folder of its own.
  const folderOf = (path: string) => path.split('/', parent.split('/').length + 1).join('/')
  const imports = sources
    .flatMap(importsOf)
    .filter(({ from, to }) => to.startsWith(`${parent}/`) && folderOf(to) !== folderOf(from))
  const next = Map.groupBy(
    imports.map(({ from, to }) => ({ from: folderOf(from), to: folderOf(to) })),
    ({ from }) => from,
  )
  return imports
    .filter(({ from, to }) => reaches(folderOf(to), folderOf(from), next))
    .map(({ from, to }) => `${folderOf(from)} → ${folderOf(to)} is part of a cycle: ${from} imports ${to}`)
    .sort()
}

function importsOf({ path, text }: Source): readonly Import[] {
  return [...text.matchAll(/^(?:import|export|\}) .*?from '([^']+)'|import\('([^']+)'\)/gm)].map(
    ([, named, called]) => ({ from: path, to: pathOf(named ?? called ?? '', path) }),
  )
}

function pathOf(name: string, importer: string): string {
  return name.startsWith('#') ? `src/${name.slice(1)}` : join(dirname(importer), name).replaceAll(sep, '/')
}

function reaches(start: string, goal: string, next: ReadonlyMap<string, readonly Import[]>): boolean {
  const seen = new Set([start])
  for (const folder of seen) {
    if (folder === goal) return true
    for (const { to } of next.get(folder) ?? []) seen.add(to)
  }
  return false
}
