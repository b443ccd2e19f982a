//! Reads `devcontainer.json`, with its Features, Dockerfiles and Compose files, and translates it into
//! what a space gets. The crate does no I/O, and treats all input as hostile.
//!
//! 1. [`choose`] finds the file, and [`Config`] reads it and the files that it names into a [`Project`].
//! 2. A [`Resolver`] asks for the project's Features, and orders them.
//! 3. A [`Recipe`] adds the metadata of the image. It has no secrets, so it can be stored.
//! 4. At each start, [`Recipe::plan`] merges everything into a [`Plan`] below the template's [`Ceiling`].

#![forbid(unsafe_code)]

mod binds;
mod checkout;
mod compose;
mod conduct;
mod config;
mod dockerfile;
mod engine;
mod env_file;
mod features;
mod image;
mod image_steps;
mod json;
mod layer;
mod limits;
mod migrations;
mod mount;
mod networking;
mod node;
mod plan;
mod project;
mod recipe;
mod report;
mod shell;
mod unset;
mod variables;
mod words;
mod yaml;

pub use self::{
    binds::{BindOptions, volume_for_bind},
    checkout::{Files, Place},
    conduct::Conduct,
    config::{Config, Reading, alternatives, choose},
    dockerfile::{Attachment, BaseImage, Build, Dockerfile, Preparation, Prepared},
    engine::STORAGE as DOCKER_STORAGE,
    features::{Features, Install, Installs, Resolver, Source, Wanted},
    image::{ImageConfig, ImageName},
    image_steps::ImageStep,
    layer::{Health, Restart, Stage},
    limits::Limits,
    networking::Networking,
    plan::{Ceiling, Hook, Plan, Service, VolumeMount},
    project::{Base, Project},
    recipe::Recipe,
    report::{Error, Omission, as_harmless, harmless},
    variables::Variables,
};
