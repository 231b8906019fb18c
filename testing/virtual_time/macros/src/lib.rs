//! The attribute `#[virtual_time::test]`. Rust requires a separate crate for a procedural macro.

use proc_macro::{Delimiter, Group, TokenStream, TokenTree};

/// Like `#[test]`, but the function runs in virtual time, in a process of its own.
///
/// The function must return `()`, and cannot be marked `#[should_panic]`.
#[proc_macro_attribute]
pub fn test(arguments: TokenStream, function: TokenStream) -> TokenStream {
    assert!(arguments.is_empty(), "#[virtual_time::test] takes no arguments");
    let mut signature: Vec<TokenTree> = function.into_iter().collect();
    let body = signature.pop().expect("a function ends with its body");

    let mut closure = tokens("||");
    closure.extend([body]);
    let mut call = tokens("::virtual_time::run_test");
    call.extend([group(Delimiter::Parenthesis, closure)]);

    let mut test = tokens("#[::core::prelude::v1::test]");
    test.extend(signature);
    test.extend([group(Delimiter::Brace, call)]);
    test
}

fn tokens(source: &str) -> TokenStream {
    source.parse().expect("the source is valid Rust")
}

fn group(delimiter: Delimiter, content: TokenStream) -> TokenTree {
    Group::new(delimiter, content).into()
}
