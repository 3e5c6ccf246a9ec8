// The pages also link to files of the repository, which the site lacks. Those links become the paths of the files.
/* global path_to_root */
for (const link of document.querySelectorAll(`main a[href^="${path_to_root}../"]`)) {
  const path = document.createElement("code");
  path.textContent = link.getAttribute("href").slice(`${path_to_root}../`.length).replace(/\.html(#.*)?$/, ".md");
  link.replaceWith(...(path.textContent.endsWith(link.textContent) ? [path] : [...link.childNodes, " (", path, ")"]));
}
