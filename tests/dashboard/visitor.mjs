// A person at the console: finds controls by their labels, and waits for what the page shows.

import assert from "node:assert/strict";

export class Visitor {
  complaints = [];

  /** `shots` is the directory for screenshots, if any are wanted. */
  static async arrive(browser, url, username, shots) {
    const page = await (await browser.createBrowserContext()).newPage();
    const visitor = Object.assign(new Visitor(), { page, shots });
    page.on("pageerror", (error) => visitor.complaints.push(error.message));
    page.on("console", (line) => {
      const isRefusal = /status of (40|412)/.test(line.text());
      if (line.type() === "error" && !isRefusal) visitor.complaints.push(line.text());
    });
    await page.setViewport({ width: 1280, height: 760 });
    await page.goto(`${url.replace("//", `//${username}:pw@`)}/console`);
    await visitor.sees(`User ${username}`);
    return visitor;
  }

  async until(condition, ...values) {
    try {
      return await this.page.waitForFunction(condition, { polling: 20 }, ...values);
    } catch (cause) {
      throw new Error(`waited for ${values} in: ${await this.texts("body")}`, { cause });
    }
  }

  texts(selector) {
    return this.page.$$eval(selector, (all) => all.map((it) => it.innerText));
  }

  sees(text, selector = "body") {
    return this.until((it, where) => document.querySelector(where)?.innerText.includes(it), text, selector);
  }

  /** Until the page waits for the user. */
  settle() {
    return this.until(
      () =>
        document.querySelector("dialog[open]:not([aria-busy])") ||
        !document.querySelector("dialog, [aria-busy]"),
    );
  }

  /** Presses the nth button or link with this label, in the dialog if one is open. */
  async press(label, nth = 0) {
    await this.until(
      (text, at) => {
        const all = (document.querySelector("dialog") ?? document).querySelectorAll(
          "button, a:not([hidden])",
        );
        const found = [...all].filter((it) => it.firstChild.textContent === text)[at];
        found?.focus();
        found?.click();
        return Boolean(found);
      },
      label,
      nth,
    );
    await this.settle();
  }

  async visit(view) {
    await this.press(view);
    await this.sees(view, "nav [aria-current]");
    await this.settle();
  }

  /** Fills in fields, and presses a button. */
  async submit(fields, label) {
    await this.page.evaluate((entries) => {
      for (const [name, value] of entries) {
        const field = (document.querySelector("dialog") ?? document).querySelector(`[name="${name}"]`);
        field.value = value;
        field.dispatchEvent(new Event("change"));
        field.dispatchEvent(new Event("input"));
      }
    }, Object.entries(fields));
    await (label ? this.press(label) : this.settle());
  }

  value(name) {
    return this.page.$eval(`[name="${name}"]`, (it) => it.value);
  }

  /** Enters a command, and waits for this text in the last line. */
  async enter(line, expected) {
    await this.page.keyboard.sendCharacter(line);
    await this.page.keyboard.press("Enter");
    if (expected) await this.sees(expected, ".output pre:last-child:not(.asked)");
  }

  /** Checks that no text has become markup, and takes the screenshots. */
  async look(name) {
    assert.deepEqual([await this.texts("img"), this.complaints], [[], []], name);
    assert.doesNotMatch(String(await this.texts("body")), /NaN|undefined/);
    for (const value of this.shots ? ["dark", "light"] : []) {
      await this.page.emulateMediaFeatures([{ name: "prefers-color-scheme", value }]);
      await this.page.screenshot({ path: `${this.shots}/console-${name}-${value}.png` });
    }
  }
}
