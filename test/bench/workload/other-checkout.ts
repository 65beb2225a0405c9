/** Bundles another checkout, and adapts a command to its options, which its CLI reference lists. */
import { execFileSync } from 'node:child_process'
import { cpSync, existsSync, readFileSync, rmSync, symlinkSync } from 'node:fs'
import { basename, join, resolve } from 'node:path'
import * as ownVersions from '#cluster/net/versions.ts'

/** What a process logs about a peer or a feed of a release that it cannot work with. It would retry forever. */
export const INCOMPATIBLE =
  /upgrade the older one|of a compatible release|malformed link message|a record has schema/

const NOT_COPIED = ['.git', '.peers', 'dist', 'node_modules', 'target']

/**
 * Builds another checkout's bundle in the new directory `dir`, and returns that directory. Run from its
 * sources, the checkout would use more memory than its release does.
 */
export function bundleCheckout(checkout: string, dir: string): string {
  cpSync(checkout, dir, {
    recursive: true,
    filter: (path) => path === checkout || !NOT_COPIED.includes(basename(path)),
  })
  symlinkSync(resolve(checkout, 'node_modules'), join(dir, 'node_modules'))
  execFileSync(process.execPath, [join(dir, 'tools', 'release', 'bundle.ts')], { stdio: 'pipe' })
  rmSync(join(dir, 'src', 'cli', 'main.ts')) // without it, DroverProcess starts the bundle
  return dir
}

/** Lists the formats of which the checkout and this one have no version in common. */
export async function incompatibleFormats(project: string): Promise<string[]> {
  // Up to 0.2.0, the file was one folder higher.
  const file = ['cluster/net', 'net']
    .map((folder) => join(project, 'src', folder, 'versions.ts'))
    .find(existsSync)
  const others: Record<string, ownVersions.Versions> = file === undefined ? {} : await import(file)
  return Object.entries(ownVersions).flatMap(([name, own]) => {
    const other = others[name]
    if (typeof own !== 'object' || other === undefined || (own.from <= other.to && other.from <= own.to))
      return []
    return `${name} is ${ownVersions.rangeText(other)} there and ${ownVersions.rangeText(own)} here`
  })
}

/** Returns this process's environment without the variables that the checkout would reject. */
export function environmentFor(project: string): NodeJS.ProcessEnv {
  const reference = referenceOf(project)
  const isKnown = (name: string): boolean => !name.startsWith('DROVER_') || reference.includes(`\`${name}\``)
  return Object.fromEntries(Object.entries(process.env).filter(([name]) => isKnown(name)))
}

/** Returns the flag with which a replica syncs the state from a node. */
export function stateSyncFlag(project: string | undefined): string {
  return project !== undefined && referenceOf(project).includes('| `--state-sync` |')
    ? '--state-sync'
    : '--state=sync'
}

/** Returns whether one process runs a gateway with its replica. Without a project, it is about this checkout. */
export function runsBothRoles(project: string | undefined): boolean {
  return project === undefined || referenceOf(project).includes(' -- replica ')
}

function referenceOf(project: string): string {
  return readFileSync(join(project, 'docs', 'reference', 'cli.md'), 'utf8')
}
