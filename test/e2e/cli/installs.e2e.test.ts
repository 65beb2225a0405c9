/**
 * Installs Drover globally outside the checkout, as docs/get-started/install.md describes, and starts its demo.
 * `package.e2e.test.ts` installs it into a project, which takes longer.
 */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import { assertDemoStarts, createGitUrl, runIn } from '#test/support/installed-package.ts'
import { needs } from '#test/support/prerequisites.ts'
import { scaled } from '#test/support/wait.ts'
import { ROOT } from '#tools/release/bundle.ts'

/** Each returns what to pass to `npm install`. */
const SOURCES = { 'a git URL': createGitUrl, 'the packed package': pack }
const options = { ...needs('anvil'), timeout: scaled(400_000) }

for (const [name, create] of Object.entries(SOURCES))
  test(`drover dev starts after a global install of ${name}`, options, async (t) => {
    const dir = mkdtempSync(join(tmpdir(), 'drover-install-'))
    t.after(() => rmSync(dir, { recursive: true, force: true }))
    const prefix = join(dir, 'prefix')

    await runIn(dir, 'npm', 'install', '--global', '--prefix', prefix, await create(dir))

    await assertDemoStarts(join(prefix, 'bin', 'drover'), dir)
  })

async function pack(dir: string): Promise<string> {
  return join(dir, await runIn(ROOT, 'npm', 'pack', '--silent', '--pack-destination', dir))
}
