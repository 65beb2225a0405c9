/** Adapts a command to another checkout, whose options may differ. Its CLI reference lists them. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'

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

function referenceOf(project: string): string {
  return readFileSync(join(project, 'docs', 'reference', 'cli.md'), 'utf8')
}
