//! `klamm-web-bindgen WASM FOLDER` writes `engine.js` and `engine_bg.wasm`.
//!
//! It is `wasm-bindgen --target web` without that command's test runner and web server, which take minutes to build.

use std::{env, error::Error};

use wasm_bindgen_cli_support::Bindgen;

fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<_> = env::args_os().skip(1).collect();
    let [wasm, folder] = arguments.as_slice() else {
        return Err("usage: klamm-web-bindgen WASM FOLDER".into());
    };
    let mut bindgen = Bindgen::new();
    bindgen.web(true)?.typescript(false).omit_default_module_path(false);
    Ok(bindgen.input_path(wasm).out_name("engine").generate(folder)?)
}
