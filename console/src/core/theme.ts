// Light or dark: as the system says, until the user chooses.
import { Store } from "./store";

export type Theme = "light" | "dark";

const KEY = "klamm.theme";
const system = matchMedia("(prefers-color-scheme: dark)");

function preferred(): Theme {
  const chosen = localStorage.getItem(KEY);
  return chosen === "light" || chosen === "dark" ? chosen : system.matches ? "dark" : "light";
}

export const theme = new Store(preferred());

export function chooseTheme(chosen: Theme): void {
  localStorage.setItem(KEY, chosen);
  theme.set(chosen);
}

const apply = (value: Theme): void => void (document.documentElement.dataset.theme = value);
apply(theme.value);
theme.subscribe(apply);
system.addEventListener("change", () => theme.set(preferred()));
