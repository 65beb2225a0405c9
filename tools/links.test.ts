import assert from 'node:assert/strict'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import { brokenLinks } from './links.ts'

test('brokenLinks reports links to missing files and missing headings', () => {
  const dir = mkdtempSync(join(tmpdir(), 'drover-links-'))
  try {
    const [page, other] = [join(dir, 'page.md'), join(dir, 'other.md')]
    writeFileSync(other, '# Restart a `replica`, safely\n```\n# a comment\n```\n')
    const links = ['other.md', 'other.md#restart-a-replica-safely', '#own', 'https://example.org/#x']
    writeFileSync(page, `## Own\n${links.map((link) => `[it](${link})`).join(' ')}\n`)
    assert.deepEqual(brokenLinks([page]), [])
    writeFileSync(page, '[a](gone.md) [b](other.md#a-comment) [c](#own)')
    assert.equal(brokenLinks([page]).length, 3)
  } finally {
    rmSync(dir, { recursive: true })
  }
})
